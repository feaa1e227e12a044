package confine

import (
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// executable names the running binary, even after an upgrade has replaced its file.
func executable() (string, error) { return "/proc/self/exe", nil }

func tied() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// Self lowers the priority of this process, and calls LimitMemory.
func Self(moreBytes int64) error {
	SetNiceness(niceness)
	return LimitMemory(moreBytes)
}

// SetNiceness lowers the priority of this process. A sandbox may refuse it, which is no error.
func SetNiceness(niceness int) {
	eachThread(func(id int) { _ = syscall.Setpriority(syscall.PRIO_PROCESS, id, niceness) })
}

// Kill kills a child, which may have ended. Since Linux 5.15 it also frees the child's memory: on a
// busy machine, a child with the lowest priority would need many seconds for that.
func Kill(child *os.Process) {
	if child.Kill() == nil {
		_ = child.WithHandle(func(pidfd uintptr) { _, _, _ = unix.Syscall(unix.SYS_PROCESS_MRELEASE, pidfd, 0, 0) })
	}
}

// RunWhenIdle gives this process only the CPU time that others leave: any other thread that wakes
// up takes its core at once. This cannot be undone. A sandbox may refuse it, which is no error.
func RunWhenIdle() {
	eachThread(func(id int) {
		var priority int32 // struct sched_param
		_, _, _ = unix.Syscall(unix.SYS_SCHED_SETSCHEDULER, uintptr(id), unix.SCHED_IDLE, uintptr(unsafe.Pointer(&priority)))
	})
}

// eachThread is for priorities. Each thread has its own, which new threads inherit. The second pass
// finds a thread that has started during the first.
func eachThread(set func(id int)) {
	for range 2 {
		threads, _ := os.ReadDir("/proc/self/task")
		for _, t := range threads {
			if id, err := strconv.Atoi(t.Name()); err == nil {
				set(id)
			}
		}
	}
}

// LimitMemory lets this process reserve at most moreBytes of memory in addition to what it has. Go
// reserves its heap in steps of 64 MiB.
func LimitMemory(moreBytes int64) error {
	// If the machine or the container runs out of memory, the kernel kills this process first. That is
	// a precaution that a sandbox may refuse.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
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
		syscall.RLIMIT_AS:   pages*uint64(os.Getpagesize()) + uint64(moreBytes)*MemoryFactor,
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

// CPUTime returns the CPU time that all threads of a child have used. ok is false if the system
// does not report it.
func CPUTime(pid int) (used time.Duration, ok bool) {
	const scheduled = 2 // the kind of clock that clock_getcpuclockid(3) returns
	var t unix.Timespec
	err := unix.ClockGettime(^int32(pid)<<3|scheduled, &t)
	return time.Duration(t.Nano()), err == nil
}

// ResidentBytes returns the resident memory of a process. shared is that of files and of shared
// memory. Both are 0 if the system does not report them.
func ResidentBytes(pid int) (private, shared int64) {
	statm, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/statm")
	var size, resident int64
	if _, err := fmt.Sscan(string(statm), &size, &resident, &shared); err != nil {
		return 0, 0
	}
	page := int64(os.Getpagesize())
	return (resident - shared) * page, shared * page
}

// SharedFile returns a file without a name, for memory that parent and child both map.
func SharedFile(size int64) (*os.File, error) {
	fd, err := unix.MemfdCreate("tidewater-shared", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	f := os.NewFile(uintptr(fd), "shared memory")
	if err = f.Truncate(size); err == nil {
		// If the child could shorten the file, the parent's next read would end it with SIGBUS.
		_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}
