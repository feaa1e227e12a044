package partition

import (
	"bytes"
	"testing"

	"tidewater/internal/record"
)

// A read from the disk uses the buffer of a borrowed batch after its release, and not before.
func TestBorrowedBufferIsReusedAfterRelease(t *testing.T) {
	w := newWorld(t).open()
	want := w.batch(1, 100<<10, nil)
	w.append(want)
	w.write(true)
	// After a restart, the batch is only on the disk.
	w.close()
	w.open()
	borrow := func() (record.Batch, func()) {
		batches, release, err := Borrow(t.Context(), w.p, 0, 1, 1<<20)
		if err != nil || len(batches) != 1 || !bytes.Equal(batches[0][record.HeaderBytes:], want[record.HeaderBytes:]) {
			t.Fatalf("borrowed %d batches, want the one that was appended: %v", len(batches), err)
		}
		return batches[0], release
	}
	first, release := borrow()
	if second, _ := borrow(); &second[0] == &first[0] {
		t.Fatal("two borrowed batches share a buffer")
	}
	release()
	if third, _ := borrow(); &third[0] != &first[0] {
		t.Fatal("a read did not use the released buffer")
	}
}
