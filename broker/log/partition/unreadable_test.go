package partition

import (
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// garbled is a batch of two records whose second nobody can read. Its checksum holds: so
// the producer made it.
func garbled(t *testing.T, ms int64) record.Batch {
	b := makeBatch(t, record.Builder{}, ms, 2, 5)
	b[len(b)-1] ^= 1
	b.SetCRC()
	return b
}

// A producer's unreadable records are passed by look-ups by time, which end at the next
// that can be read, and are no damage of the segment: no replica has anything better.
func TestUnreadableRecordsAreNoDamage(t *testing.T) {
	w := newWorld(t)
	w.settings.TrustedProducers = true
	w.open()
	now := w.now.UnixMilli()
	w.append(garbled(t, now))
	w.append(makeBatch(t, record.Builder{}, now+1, 1, 5))
	for _, where := range []string{"in memory", "in the active segment", "in a sealed segment"} {
		for _, ts := range []int64{now + 1, logio.TimeMaxTimestamp} {
			if f, err := w.p.Find(t.Context(), ts, 0); err != nil || f.Offset != 2 {
				t.Errorf("%s: found %+v, %v", where, f, err)
			}
		}
		if d := w.p.Damaged(); len(d) > 0 {
			t.Errorf("%s: damaged: %v", where, d[0].Err)
		}
		w.write(where != "in memory")
	}
}
