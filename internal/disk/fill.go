package disk

import (
	"fmt"
	"sync"
)

// fillStepBytes is one write of zeros: large enough that the device runs at its full rate.
const fillStepBytes = 1 << 20

// zeros is the buffer of all calls of Zero. With one per call, the journal would make as much
// garbage as it writes.
var zeros = sync.OnceValue(func() []byte { return Alloc(fillStepBytes) })

// Zero writes zeros over [from, to) of f in large aligned writes; both are
// multiples of BlockBytes. It does not sync. Files filled this way are later
// overwritten in place without a change of metadata, which makes their
// fdatasync cheaper than on a file that grows or was only preallocated.
func Zero(f File, from, to int64) error {
	for from < to {
		n := min(to-from, fillStepBytes)
		if _, err := f.WriteAt(zeros()[:n], from); err != nil {
			return fmt.Errorf("fill with zeros at byte %d: %w", from, err)
		}
		from += n
	}
	return nil
}
