//go:build !linux

package filter

import (
	"os"
	"syscall"
)

func executable() (string, error) { return os.Executable() }

// confine only lowers the priority. The memory is limited by watch, which can be late by one
// allocation.
func confine() error {
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, 0, 10)
	return nil
}
