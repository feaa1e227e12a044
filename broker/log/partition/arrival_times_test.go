package partition

import (
	"testing"
	"time"

	"tidewater/internal/record"
)

// A record from the future keeps neither its segment nor later ones on the disk.
func TestRecordFromTheFutureAgesFromItsArrival(t *testing.T) {
	w, b := tieredWorld(t, func(w *world) { w.settings.LocalRetention = time.Second })
	w.append(makeBatch(t, record.Builder{}, w.now.Add(55*time.Minute).UnixMilli(), 1, 500))
	w.write(true)
	w.append(w.batch(1, 500, nil))
	w.write(true)
	b.archive(t, w.p)
	w.retain()
	if o, _ := w.p.Marks(); o.LocalLogStart != 0 {
		t.Errorf("the disk has lost the offsets below %d at once", o.LocalLogStart)
	}
	w.now = w.now.Add(2 * time.Second)
	w.retain()
	if o, _ := w.p.Marks(); o.LocalLogStart != 2 || o.LogStart != 0 {
		t.Errorf("the disk has the log from offset %d on, which begins at %d", o.LocalLogStart, o.LogStart)
	}
}
