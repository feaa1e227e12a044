package partition

import (
	"encoding/binary"
	"testing"
	"time"

	"tidewater/internal/record"
)

// A producer gives its records no time, and the topic keeps records for a week. Shows
// that they are kept for a week from when they came, and not gone with the next step of
// retention, as if they were from before 1970.
func TestRecordsWithoutATimeAreKept(t *testing.T) {
	w := newWorld(t)
	w.settings.Retention = 7 * 24 * time.Hour
	w.open()
	for range 3 {
		w.append(makeBatch(t, record.Builder{}, -1, 1, 10))
		w.write(true)
	}
	w.append(makeBatch(t, record.Builder{}, -1, 1, 10))
	w.write(false)
	for range 2 {
		w.retain()
		w.write(false)
	}
	if o := w.offsets(); o.LogStart != 0 {
		t.Fatalf("the log begins at offset %d at once", o.LogStart)
	}
	w.now = w.now.Add(8 * 24 * time.Hour)
	for range 2 {
		w.retain()
		w.write(false)
	}
	if o := w.offsets(); o.LogStart != 4 {
		t.Errorf("after eight days the log begins at offset %d", o.LogStart)
	}
}

// A client leaves out a batch's newest timestamp, as Sarama does, and dates the records
// themselves. Shows that retention and look-ups by time go by the records.
func TestBatchWithoutItsNewestTimestamp(t *testing.T) {
	for _, codec := range []record.Codec{record.None, record.Zstd} {
		w := newWorld(t)
		w.settings.Retention = 7 * 24 * time.Hour
		w.open()
		b := makeBatch(t, record.Builder{Codec: codec}, w.now.UnixMilli(), 3, 10)
		binary.BigEndian.PutUint64(b[35:], 1<<64-1)
		b.SetCRC()
		w.append(b)
		w.write(true)
		w.retain()
		if o := w.offsets(); o.LogStart != 0 {
			t.Fatalf("%s: the log begins at offset %d at once", codec, o.LogStart)
		}
		got := record.Batch(w.readAll(0)[0])
		if err := got.Check(); err != nil || got.LogAppendTime() || got.MaxTimestamp() != w.now.UnixMilli()+2 {
			t.Errorf("%s: newest is %d, %v", codec, got.MaxTimestamp(), err)
		}
		if f, err := w.p.Find(t.Context(), w.now.UnixMilli()+1, 0); err != nil || f.Offset != 1 {
			t.Errorf("%s: found at %+v, %v", codec, f, err)
		}
	}
}
