package memory

import (
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// Machine is the memory that the system offers this process, in bytes. Both fields are 0 if the
// system does not report them.
type Machine struct {
	Physical int64
	// Limit is the lowest of Physical and the limits of the process's control groups.
	Limit int64
}

// ReadMachine reads Linux's files below root, the root of the file system.
func ReadMachine(root fs.FS) Machine {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, name) // a missing file sets no limit
		return strings.TrimSpace(string(text))
	}
	var kib int64
	if _, err := fmt.Sscanf(read("proc/meminfo"), "MemTotal: %d kB", &kib); err != nil {
		return Machine{}
	}
	m := Machine{Physical: kib << 10, Limit: kib << 10}
	// Each group above this process's limits it, too. Lines are ID:CONTROLLERS:PATH.
	for line := range strings.Lines(read("proc/self/cgroup")) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		file, ok := map[string]string{"": "memory.max", "memory": "memory.limit_in_bytes"}[controllers]
		for group = path.Join("/", group); ok; group = path.Dir(group) {
			if n, err := strconv.ParseInt(read(path.Join("sys/fs/cgroup", controllers, group, file)), 10, 64); err == nil {
				m.Limit = min(m.Limit, n)
			}
			ok = group != "/"
		}
	}
	return m
}

// Default returns the figure of a broker whose operator gives none. A container belongs to the
// broker, but the kernel also charges it for sockets and files: the broker takes seven eighths. A
// machine may have other users: the broker takes a quarter, or CoveredMin if that is more and fits.
func (m Machine) Default() int64 {
	total := m.Limit / 8 * 7
	switch m.Limit {
	case 0:
		return CoveredMin
	case m.Physical:
		total = min(total, max(m.Physical/4, CoveredMin))
	}
	return max(total/mib*mib, TotalMin)
}
