package filter

import (
	"fmt"
	"os"
	"strconv"
	"syscall"
)

// executable names the running binary, even after an upgrade has replaced its file.
func executable() (string, error) { return "/proc/self/exe", nil }

// niceness gives the child about a tenth of a core that a broker's thread also wants.
const niceness = 10

// confine lets the kernel limit this process.
func confine() error {
	// If the machine or the container runs out of memory, the kernel kills this process first. Both
	// this and the priority are precautions that a sandbox may refuse.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
	threads, _ := os.ReadDir("/proc/self/task")
	for _, t := range threads { // each has its own priority, which new threads inherit
		if id, err := strconv.Atoi(t.Name()); err == nil {
			_ = syscall.Setpriority(syscall.PRIO_PROCESS, id, niceness)
		}
	}
	// The limit is on address space. Go reserves over a gigabyte of that at its start, so the limit
	// is relative. RLIMIT_DATA does not count an allocation that replaces such a reservation.
	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}
	var pages uint64
	if _, err := fmt.Sscan(string(statm), &pages); err != nil {
		return err
	}
	for resource, most := range map[int]uint64{
		syscall.RLIMIT_AS:   pages*uint64(os.Getpagesize()) + MemoryBytes*addressFactor,
		syscall.RLIMIT_CORE: 0,
	} {
		var limit syscall.Rlimit
		if err := syscall.Getrlimit(resource, &limit); err != nil {
			return err
		}
		most = min(most, limit.Cur)
		if err := syscall.Setrlimit(resource, &syscall.Rlimit{Cur: most, Max: most}); err != nil {
			return err
		}
	}
	return nil
}
