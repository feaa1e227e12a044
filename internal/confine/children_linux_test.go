package confine

import (
	"fmt"
	"os/exec"
	"sync/atomic"
	"testing"
)

func TestLargestUnprotectedChildIsKilled(t *testing.T) {
	// dd fills its buffer, and then waits for the reader of its output.
	start := func(mebibytes int) *exec.Cmd {
		child := exec.CommandContext(t.Context(), "dd", "if=/dev/zero", fmt.Sprint("bs=", mebibytes<<20), "count=1")
		out, err := child.StdoutPipe()
		if err == nil {
			err = Start(child)
		}
		if err == nil {
			_, err = out.Read(make([]byte, 1))
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = child.Wait() }) // the end of the test kills it
		return child
	}
	small, large, protected := start(8), start(24), start(40)
	var killed atomic.Bool
	Protect(protected.Process, &killed)
	if !KillLargest(28<<20, false) { // only their sum is that large
		t.Fatal("no child was killed")
	}
	_ = large.Wait() // returns only after a kill
	if KillLargest(16<<20, false) || PrivateBytes(small.Process.Pid) == 0 {
		t.Error("a second child was killed")
	}
	if killed.Load() || !KillLargest(16<<20, true) || !killed.Load() {
		t.Fatal("the protected child was not killed")
	}
	_ = protected.Wait()
}
