package confine

import (
	"maps"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
)

// children has the children of this process.
var children struct {
	sync.Mutex
	all       []*os.Process
	protected map[*os.Process]*atomic.Bool
}

// Start starts a child from Command, and counts it in ChildrenBytes. The caller waits for it.
func Start(child *exec.Cmd) error {
	if err := child.Start(); err != nil {
		return err
	}
	children.Lock()
	defer children.Unlock()
	children.all = append(slices.DeleteFunc(children.all, reaped), child.Process)
	return nil
}

func reaped(p *os.Process) bool { return p.Signal(syscall.Signal(0)) != nil }

// ChildrenBytes returns the sum of PrivateBytes for all children.
func ChildrenBytes() (sum int64) {
	children.Lock()
	children.all = slices.DeleteFunc(children.all, reaped)
	running := slices.Clone(children.all)
	children.Unlock()
	for _, p := range running {
		sum += PrivateBytes(p.Pid)
	}
	return sum
}

// Protect exempts a started child from KillLargest, unless its caller says otherwise. In that case,
// KillLargest sets killed before it kills the child.
func Protect(child *os.Process, killed *atomic.Bool) {
	children.Lock()
	defer children.Unlock()
	if children.protected == nil {
		children.protected = map[*os.Process]*atomic.Bool{}
	}
	maps.DeleteFunc(children.protected, func(p *os.Process, _ *atomic.Bool) bool { return reaped(p) })
	children.protected[child] = killed
}

// KillLargest kills the unprotected child with the most PrivateBytes, if all unprotected children
// together have more than bytesMin. With protectedToo, no child counts as protected. It reports
// whether it has killed one.
func KillLargest(bytesMin int64, protectedToo bool) bool {
	children.Lock()
	protected := maps.Clone(children.protected)
	candidates := slices.DeleteFunc(slices.Clone(children.all), func(p *os.Process) bool { return !protectedToo && protected[p] != nil })
	children.Unlock()
	var largest *os.Process
	var most, sum int64
	for _, p := range candidates {
		if bytes := PrivateBytes(p.Pid); !reaped(p) {
			if sum += bytes; bytes > most {
				largest, most = p, bytes
			}
		}
	}
	if sum > bytesMin {
		if killed := protected[largest]; killed != nil {
			killed.Store(true)
		}
		Kill(largest)
	}
	return sum > bytesMin
}

// PrivateBytes returns the resident memory of a child, without files and shared memory. It returns
// 0 if the system does not report it.
func PrivateBytes(pid int) int64 {
	private, _ := ResidentBytes(pid)
	return private
}
