package replicas

import (
	"errors"
	"testing"

	"tidewater/internal/logio"
)

func TestBurstStaysWithinTheFreeSpace(t *testing.T) {
	const total, large = 2 << 30, 30 << 20
	var b spaceBudget
	expect := func(what string, bytes int64, want error) {
		t.Helper()
		if err := b.reserve(bytes); !errors.Is(err, want) {
			t.Fatalf("%s: got %v, want %v", what, err, want)
		}
	}
	fitting := batchBytesFitting(129<<20, total)
	b.update(0, fitting)
	expect("a batch that Raft drops", large, nil)
	expect("its release", -large, nil)
	expect("the first batch", large, nil)
	expect("the second batch", large, logio.ErrBusy)
	expect("a small batch", 100, nil)
	b.update(0, fitting)
	expect("after an update that missed the first", large, logio.ErrBusy)
	b.update(large, fitting)
	expect("while the first is in no segment", large, logio.ErrBusy)
	if b.excess() == 0 {
		t.Error("no segment is written early")
	}
	b.update(0, batchBytesFitting(99<<20, total))
	expect("after the first is written", large, logio.ErrStorage)
	b.update(0, batchBytesFitting(total/50, total))
	expect("the batch that makes the disk count as full", 1<<20, nil)
}

func TestBurstOfALoginLeavesHalfOfTheLastSpace(t *testing.T) {
	for _, total := range []int64{1 << 30, 2 << 30, 20 << 30} {
		var b spaceBudget
		free, full := total*63/1000, total/50
		if got := b.fitting(free, total); free-spacePerByte*got >= full {
			t.Errorf("without logins, %d bytes cannot fill a disk of %d", got, total)
		}
		b.logins.Store(true)
		if got := b.fitting(free, total); free-spacePerByte*got < total*39/1000 {
			t.Errorf("a burst of %d bytes crosses the middle on a disk of %d", got, total)
		}
		if got := b.fitting(full, total); got < 2<<20 {
			t.Errorf("small users get only %d bytes on a disk of %d", got, total)
		}
	}
}
