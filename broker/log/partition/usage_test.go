package partition

import (
	"testing"
	"time"
)

// tieredWorld is an open partition of a tiered topic that keeps everything and seals nothing by
// itself.
func tieredWorld(t *testing.T, change func(*world)) (*world, *bucket) {
	w, b := newWorld(t), &bucket{}
	s := &w.settings
	s.Tiered, s.SegmentBytes, s.SegmentAge = true, 1<<30, 0
	s.Retention, s.RetentionBytes, s.LocalRetention, s.LocalRetentionBytes = -1, -1, -1, -1
	if change != nil {
		change(w)
	}
	w.open().p.SetRemote(b)
	return w, b
}

// Bytes move from open over waiting to spare, and Hurry seals only a segment that has records below
// its end.
func TestUsageFollowsTheUpload(t *testing.T) {
	w, b := tieredWorld(t, nil)
	first := w.batch(1, 500, nil)
	w.append(first)
	w.write(false)
	if u := w.p.Usage(); u.OpenBytes == 0 || u.SpareBytes != 0 || u.WaitingBytes != int64(len(first)) || u.LocalBytes != w.p.LocalBytes() {
		t.Errorf("with an open segment: %+v", u)
	}
	w.p.Hurry(1)
	w.write(false)
	second := w.batch(1, 700, nil)
	w.append(second)
	w.p.Hurry(1)
	w.write(false)
	if u := w.p.Usage(); u.SealedEnd != 1 || u.SpareBytes != 0 || u.WaitingBytes != int64(len(first)+len(second)) {
		t.Errorf("with a sealed segment: %+v", u)
	}
	b.archive(t, w.p)
	if u := w.p.Usage(); u.SpareBytes != w.p.Spares()[0].Bytes || u.WaitingBytes != int64(len(second)) {
		t.Errorf("with an archived segment: %+v", u)
	}
}

// An open segment that is larger than local.retention.bytes is sealed, although segment.bytes is
// far away. Otherwise the target would have no effect below a gigabyte.
func TestLocalTargetSealsALargeOpenSegment(t *testing.T) {
	w, _ := tieredWorld(t, func(w *world) { w.settings.LocalRetentionBytes, w.fileBytes = 1<<20, 4<<20 })
	const batchBytes = 512 << 10
	for written := batchBytes; written <= localSealBytesMin; written += batchBytes {
		w.append(w.batch(1, batchBytes, nil))
		w.write(false)
		if err := w.p.Retain(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.write(false)
		if sealed := len(w.p.Sealed(0)) > 0; sealed != (written == localSealBytesMin) {
			t.Fatalf("after %d bytes: sealed is %v", written, sealed)
		}
	}
}

// A sealed segment is delayed until it is old enough, until enough bytes follow it, or until the
// bucket or a disk needs it.
func TestCopyLagDelaysSealedSegments(t *testing.T) {
	for name, end := range map[string]func(*world){
		"age":   func(w *world) { w.now = w.now.Add(time.Hour) },
		"bytes": func(w *world) { w.append(w.batch(1, 5000, nil)) },
		"seal":  func(w *world) { w.p.Seal() },
		"hurry": func(w *world) { w.p.Hurry(1) },
	} {
		w, _ := tieredWorld(t, func(w *world) { w.settings.CopyLag, w.settings.CopyLagBytes = time.Minute, 5000 })
		w.append(w.batch(1, 6000, nil))
		w.write(true)
		if s := w.p.Sealed(0); len(s) != 1 || !s[0].Delayed {
			t.Fatalf("at first: %+v", s)
		}
		end(w)
		if s := w.p.Sealed(0); s[0].Delayed {
			t.Errorf("after %s: %+v", name, s)
		}
	}
}
