package confine

import (
	"maps"
	"os"
	"os/exec"
	"sync"
	"syscall"
)

// children has the children of this process, each with the flag that Command gave it.
var children = struct {
	sync.Mutex
	flags map[*os.Process]string
}{flags: map[*os.Process]string{}}

// Start starts a child from Command, and counts it in ChildrenBytes. The caller waits for it.
func Start(child *exec.Cmd) error {
	if err := child.Start(); err != nil {
		return err
	}
	children.Lock()
	defer children.Unlock()
	maps.DeleteFunc(children.flags, reaped)
	children.flags[child.Process] = child.Args[1]
	return nil
}

func reaped(p *os.Process, _ string) bool { return p.Signal(syscall.Signal(0)) != nil }

// ChildrenBytes returns the sum of PrivateBytes for the children with a flag, or for all children
// if flag is empty.
func ChildrenBytes(flag string) (sum int64) {
	children.Lock()
	maps.DeleteFunc(children.flags, reaped)
	running := maps.Clone(children.flags)
	children.Unlock()
	for p, its := range running {
		if flag == "" || flag == its {
			sum += PrivateBytes(p.Pid)
		}
	}
	return sum
}

// PrivateBytes returns the resident memory of a child, without files and shared memory. It returns
// 0 if the system does not report it.
func PrivateBytes(pid int) int64 {
	private, _ := ResidentBytes(pid)
	return private
}
