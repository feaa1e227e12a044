package preflight

import (
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"tidewater/internal/limit/memory"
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
	limit := memory.ReadMachine(root).Limit
	if limit == 0 {
		return Finding{Check: "memory", Status: Skipped, Detail: "the system does not report its size"}
	}
	found := passed("memory", "the broker and its child processes take up to %s, and the system allows %s", size(needed), size(limit))
	if needed > limit {
		return found.or(true, Failed,
			"lower the setting memory, or raise the limit of the machine or container; otherwise the kernel kills the broker under load")
	}
	return found.or(needed < memory.CoveredMin, Warning,
		fmt.Sprintf("give the broker %s or more; with less, tables, transforms and large requests can exceed the setting memory", size(memory.CoveredMin)))
}

// readText returns the content of a file without surrounding space, or "" if it cannot be read.
func readText(root fs.FS, name string) string {
	text, _ := fs.ReadFile(root, name)
	return strings.TrimSpace(string(text))
}
