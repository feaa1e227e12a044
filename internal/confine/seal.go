//go:build linux && (amd64 || arm64) && !race

package confine

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// harmless are the system calls that Go's runtime, and the C library in a build with cgo, need for
// memory, threads, time and open files. None of them reaches anything outside the process.
var harmless = []uint32{
	unix.SYS_READ, unix.SYS_WRITE, unix.SYS_FUTEX, unix.SYS_CLOSE, unix.SYS_EXIT, unix.SYS_EXIT_GROUP,
	unix.SYS_MMAP, unix.SYS_MUNMAP, unix.SYS_MADVISE, unix.SYS_MPROTECT, unix.SYS_BRK,
	unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_CLOCK_GETTIME, unix.SYS_RESTART_SYSCALL, unix.SYS_GETRANDOM,
	unix.SYS_RT_SIGACTION, unix.SYS_RT_SIGPROCMASK, unix.SYS_RT_SIGRETURN, unix.SYS_SIGALTSTACK,
	unix.SYS_EPOLL_CREATE1, unix.SYS_EPOLL_CTL, unix.SYS_EPOLL_PWAIT, unix.SYS_EVENTFD2,
	unix.SYS_GETPID, unix.SYS_GETTID, unix.SYS_SCHED_YIELD, unix.SYS_SCHED_GETAFFINITY, unix.SYS_RSEQ, unix.SYS_SET_ROBUST_LIST,
}

// Seal takes away, for good, this process's means to open files and sockets, to start programs, and
// to signal or inspect other processes. Such system calls then fail with ENOSYS. Seal limits the
// harm from a bug in a compiler of untrusted code. It fails if the system has no seccomp filters.
func Seal() error { return install(sealFilter(harmless)) }

// onFiles are the further system calls of SealExcept. Landlock checks the paths of those that read
// or change a file. The last one allows a later Seal.
var onFiles = []uint32{
	unix.SYS_OPENAT, unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_GETDENTS64, unix.SYS_FSYNC,
	unix.SYS_MKDIRAT, unix.SYS_RENAMEAT, unix.SYS_UNLINKAT, unix.SYS_SECCOMP,
}

// CanSealExcept reports whether the kernel has Landlock, and Go can apply it to all threads, which
// it cannot with cgo.
func CanSealExcept() bool {
	_, _, noLandlock := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	_, _, withCgo := syscall.AllThreadsSyscall(unix.SYS_GETPID, 0, 0, 0)
	return noLandlock == 0 && withCgo == 0
}

// SealExcept is Seal, but the process can still use the files in one folder, until it calls Seal.
func SealExcept(dir string) error {
	if !CanSealExcept() {
		return errors.ErrUnsupported
	}
	const all = unix.LANDLOCK_ACCESS_FS_MAKE_SYM<<1 - 1 // the rights of Landlock's first version
	handled := unix.LandlockRulesetAttr{Handled_access_fs: all}
	rules, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&handled)), unsafe.Sizeof(handled), 0)
	if errno != 0 {
		return os.NewSyscallError("landlock_create_ruleset", errno)
	}
	defer unix.Close(int(rules))
	folder, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	defer unix.Close(folder)
	allowed := unix.LandlockPathBeneathAttr{Allowed_access: all, Parent_fd: int32(folder)}
	_, _, errno = unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, rules, unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&allowed)), 0, 0, 0)
	if errno == 0 {
		_, _, errno = syscall.AllThreadsSyscall6(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0)
	}
	if errno == 0 {
		_, _, errno = syscall.AllThreadsSyscall(unix.SYS_LANDLOCK_RESTRICT_SELF, rules, 0, 0)
	}
	if errno != 0 {
		return os.NewSyscallError("landlock", errno)
	}
	return install(sealFilter(slices.Concat(harmless, onFiles)))
}

// install adds a filter to all threads.
func install(code []unix.SockFilter) error {
	program := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	runtime.LockOSThread() // both calls must come from one thread
	defer runtime.UnlockOSThread()
	// An earlier filter refuses this call, but has set the flag.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil && !errors.Is(err, unix.ENOSYS) {
		return os.NewSyscallError("prctl", err)
	}
	thread, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return os.NewSyscallError("seccomp", errno)
	}
	if thread != 0 {
		return fmt.Errorf("seccomp: thread %d has another filter", thread)
	}
	return nil
}

// sealFilter returns the filter in classic BPF. A jump names how many instructions it skips.
func sealFilter(allowed []uint32) []unix.SockFilter {
	const numberAt, archAt, firstArgumentAt, thirdArgumentAt = 0, 4, 16, 32 // in struct seccomp_data
	load := func(at uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: at}
	}
	jump := func(test uint16, k uint32, yes, no uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | test | unix.BPF_K, K: k, Jt: yes, Jf: no}
	}
	allow := unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW}
	refuse := unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)}
	arch := uint32(unix.AUDIT_ARCH_X86_64)
	if runtime.GOARCH == "arm64" {
		arch = unix.AUDIT_ARCH_AARCH64
	}

	// The calls of another architecture have other numbers.
	code := []unix.SockFilter{load(archAt), jump(unix.BPF_JEQ, arch, 1, 0), refuse, load(numberAt)}
	// Landlock's first version does not check an open that neither reads nor writes, but truncates.
	code = append(code, jump(unix.BPF_JEQ, unix.SYS_OPENAT, 0, 4), load(thirdArgumentAt), jump(unix.BPF_JSET, unix.O_TRUNC, 0, 1), refuse, load(numberAt))
	for _, call := range allowed {
		code = append(code, jump(unix.BPF_JEQ, call, 0, 1), allow)
	}
	return append(code,
		// Threads, but no processes.
		jump(unix.BPF_JEQ, unix.SYS_CLONE, 0, 4), load(firstArgumentAt), jump(unix.BPF_JSET, unix.CLONE_THREAD, 0, 1), allow, refuse,
		// Signals only to the process's own threads.
		jump(unix.BPF_JEQ, unix.SYS_TGKILL, 0, 3), load(firstArgumentAt), jump(unix.BPF_JEQ, uint32(os.Getpid()), 0, 1), allow, refuse,
	)
}
