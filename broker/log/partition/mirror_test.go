package partition

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// openMirror opens the partition as a mirror, and returns its state for the test to change.
func (w *world) openMirror() *logio.LinkState {
	w.open()
	state := &logio.LinkState{Linked: true, Mirrored: true, Copying: true, ConfigVersion: 1}
	w.p.cfg.Link = func() logio.LinkState { return *state }
	return state
}

func (w *world) mirror(b record.Batch, at record.Offset, want error) {
	w.t.Helper()
	b, err := b.Mirrored(), errors.New("no answer")
	b.SetBaseOffset(at)
	w.p.Append(logio.AppendRequest{Batch: b, Mirrored: true, ConfigVersion: 1, Acks: logio.AcksAll, Done: func(r logio.AppendResult) { err = r.Err }})
	if w.step(); !errors.Is(err, want) {
		w.t.Fatalf("append at %d: %v, want %v", at, err, want)
	}
}

func TestMirroredAppends(t *testing.T) {
	w := newWorld(t)
	w.settings.MaxMessageBytes, w.settings.LogAppendTime, w.settings.CompressionProducer, w.settings.Compression = 100, true, false, record.Gzip
	state := w.openMirror()
	old := makeBatch(t, record.Builder{}, 1000, 2, 900)
	w.mirror(old, 0, nil)
	w.mirror(makeBatch(t, record.Builder{}, -1, 1, 10), 2, nil)
	if got := w.readAll(0); !bytes.Equal(got[0][16:], old[16:]) || record.Batch(got[1]).MaxTimestamp() <= 0 || record.Batch(got[1]).LogAppendTime() {
		t.Error("a batch has changed, or has no time for retention")
	}
	if _, err := w.p.Read(t.Context(), logio.ReadRequest{Offset: 9, CurrentEpoch: -1}); !errors.Is(err, logio.ErrNotAvailable) {
		t.Errorf("a consumer that is ahead gets %v", err)
	}
	w.mirror(old, 2, logio.ErrOffsetOutOfRange)
	w.mirror(old, 4, logio.ErrOffsetOutOfRange)
	malformed := slices.Clone(old)
	malformed[record.HeaderBytes] = 1
	w.mirror(malformed, 3, logio.ErrInvalidRecord)

	state.Copying = false
	w.mirror(old, 3, logio.ErrReadOnly)
	state.Copying = true
	ConfigFloor(2).Raise(w.p, func(error) {})
	w.step()
	w.mirror(old, 3, logio.ErrNotChecked)
}

func TestMarkersTakeNoOffsetOfAMirror(t *testing.T) {
	w := newWorld(t)
	state := w.openMirror()
	abort := func(want error, end record.Offset) {
		t.Helper()
		err := errors.New("no answer")
		w.p.EndTransaction(logio.Marker{ProducerID: 7}, func(got error) { err = got })
		if w.step(); !errors.Is(err, want) || w.offsets().LogEnd != end {
			t.Errorf("%v, and the log ends at %d; want %v and %d", err, w.offsets().LogEnd, want, end)
		}
	}
	abort(nil, 0)
	state.Mirrored = false
	abort(nil, 1)
	ConfigFloor(2).Raise(w.p, func(error) {}) // a rollback of which this broker has not learned
	w.step()
	abort(logio.ErrNotLeader, 1)
}

func TestMirroredHolesAreRepairedFromTheBucket(t *testing.T) {
	w, b := newWorld(t), &bucket{}
	w.remote, w.budget, w.settings.Tiered = b, NewBudget(1<<30, 1), true
	w.openMirror()
	for range 6 {
		w.mirror(record.NewHole(0, record.HoleOffsetsMax, 3), w.offsets().LogEnd, nil)
		w.mirror(w.batch(2, 900, nil), w.offsets().LogEnd, nil)
	}
	w.write(true)
	want := w.readAll(0)
	b.archive(t, w.p)
	w.step()
	in := w.p.segments.Segments()[0]
	rot(t, w.mem, w.p.segments.Path(in), in.Bytes-3000)
	if err := mended(t, w.p); err != nil || w.p.cfg.Corruption.Repaired.Load() != 1 || !slices.EqualFunc(w.readAll(0), want, bytes.Equal) {
		t.Errorf("the segment was not repaired: %v", err)
	}
}
