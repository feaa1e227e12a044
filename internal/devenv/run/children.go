package run

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Stat returns the fields of /proc/PID/stat after the command's name, so the first is the state. It
// returns nil if the process is gone, or the system is not Linux.
func Stat(pid int) []string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if _, rest, ok := strings.Cut(string(text), ") "); ok { // the name may contain spaces
		return strings.Fields(rest)
	}
	return nil
}

// Children returns the processes that a process has started and not yet waited for, on Linux.
func Children(pid int) (children []int) {
	all, _ := os.ReadDir("/proc")
	for _, entry := range all {
		if other, err := strconv.Atoi(entry.Name()); err == nil {
			if f := Stat(other); len(f) > 1 && f[1] == strconv.Itoa(pid) {
				children = append(children, other)
			}
		}
	}
	return children
}

// ChildrenMiB returns the resident memory that a broker's children add to its own.
func ChildrenMiB(children []int) (sum int64) {
	for _, child := range children {
		// Until its exec, a child shows its parent's memory. Afterwards both share the binary's pages.
		if args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", child)); !strings.Contains(string(args), "--data-dir") {
			sum += StatusMiB(child, "RssAnon:")
		}
	}
	return sum
}

// StatusMiB returns a field of a process's status, or 0 if the process has ended.
func StatusMiB(pid int, field string) (kib int64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(text), field)
	_, _ = fmt.Sscan(rest, &kib)
	return kib >> 10
}
