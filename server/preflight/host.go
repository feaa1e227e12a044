package preflight

import (
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
	"syscall"
)

// openFilesMin leaves room for thousands of connections and segments.
const openFilesMin = 16384

// OpenFiles checks this process's limit of open files. Go has raised it to the hard limit.
func OpenFiles() Finding {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return Finding{Check: "open files", Status: Skipped, Detail: err.Error()}
	}
	return passed("open files", "the limit is %d", limit.Cur).or(limit.Cur < openFilesMin, Warning,
		fmt.Sprintf("raise it to %d or more (ulimit -n, or LimitNOFILE in systemd); connections may use three quarters of it", openFilesMin))
}

// Clock checks that a time service sets the clock.
func Clock() Finding {
	synchronized, known := clockSynchronized()
	switch {
	case !known:
		return Finding{Check: "clock", Status: Skipped, Detail: "the system does not report whether the clock is synchronized"}
	case !synchronized:
		return Finding{"clock", Warning, "the clock is not synchronized", clockRemedy}
	}
	return passed("clock", "the clock is synchronized")
}

const clockRemedy = "run a time service, such as chrony or systemd-timesyncd; retention, certificates and requests to the bucket depend on the time"

// Memory checks that the machine and this process's control groups allow needed bytes. root is the
// root of the file system.
func Memory(root fs.FS, needed int64) Finding {
	var limit int64
	if _, err := fmt.Sscanf(readText(root, "proc/meminfo"), "MemTotal: %d kB", &limit); err != nil {
		return Finding{Check: "memory", Status: Skipped, Detail: "the system does not report its size"}
	}
	limit <<= 10
	// Each group above this process's limits it, too. Lines are ID:CONTROLLERS:PATH.
	for line := range strings.Lines(readText(root, "proc/self/cgroup")) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		file, ok := map[string]string{"": "memory.max", "memory": "memory.limit_in_bytes"}[controllers]
		for group = path.Join("/", group); ok; group = path.Dir(group) {
			if n, err := strconv.ParseInt(readText(root, path.Join("sys/fs/cgroup", controllers, group, file)), 10, 64); err == nil {
				limit = min(limit, n)
			}
			ok = group != "/"
		}
	}
	return passed("memory", "the broker needs up to %s, and may use %s", size(needed), size(limit)).
		or(needed > limit, Failed, "lower the setting memory, or raise the limit of the machine or container; otherwise the kernel kills the broker under load")
}

// readText returns the content of a file without surrounding space, or "" if it cannot be read.
func readText(root fs.FS, name string) string {
	text, _ := fs.ReadFile(root, name)
	return strings.TrimSpace(string(text))
}
