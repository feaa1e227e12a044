package cleaner

import (
	"math"
	"time"

	"tidewater/internal/record"
)

// Rules are the topic's properties that compaction goes by.
type Rules struct {
	DirtyRatio      float64       // min.cleanable.dirty.ratio
	MinLag, MaxLag  time.Duration // min.compaction.lag.ms, max.compaction.lag.ms
	DeleteRetention time.Duration // delete.retention.ms
	// JoinedBytesMax limits a segment that is joined from several. JoinedSpan limits the time between
	// their newest records, 0 for no limit, because retention then removes them together.
	JoinedBytesMax int64
	JoinedSpan     time.Duration
}

// Segment is what a plan goes by of a sealed segment that may be compacted.
type Segment struct {
	Base, Next                 record.Offset
	Bytes                      int64
	MinTimestamp, MaxTimestamp int64         // ms since the Unix epoch, -1 for none
	CleanTo                    record.Offset // no key occurs twice below it
	CleanMs                    int64         // since when that is so of all of it, 0 while it is not
	Tombstones                 int64         // those in it then
	// TombstonesMayGo: the compaction of every replica has removed the records that they delete.
	TombstonesMayGo bool
}

// dirty is the share of the segment's bytes that was not compacted yet.
func (s *Segment) dirty() int64 {
	switch {
	case s.CleanTo >= s.Next:
		return 0
	case s.CleanTo <= s.Base:
		return s.Bytes
	}
	return int64(float64(s.Bytes) * float64(s.Next-s.CleanTo) / float64(s.Next-s.Base))
}

// Expired reports whether the segment's tombstones go at a time.
func (s *Segment) Expired(r *Rules, nowMs int64) bool {
	return s.TombstonesMayGo && s.Tombstones > 0 && s.CleanMs > 0 && nowMs-s.CleanMs >= r.DeleteRetention.Milliseconds()
}

// Plan describes one pass of compaction. It gathers the keys of [From, To), and removes all older
// records with these keys below To.
type Plan struct {
	From, To record.Offset
}

// Make plans a pass over the segments of a log, in order. ok is false if a pass is not worth it
// yet.
func Make(segments []Segment, r *Rules, nowMs int64) (Plan, bool) {
	if r.MinLag > 0 {
		for i := range segments {
			if nowMs-segments[i].MaxTimestamp < r.MinLag.Milliseconds() {
				segments = segments[:i]
				break
			}
		}
	}
	if len(segments) == 0 {
		return Plan{}, false
	}
	p := Plan{From: -1, To: segments[len(segments)-1].Next}
	var dirty, all int64
	due := false
	for i := range segments {
		s := &segments[i]
		all += s.Bytes
		due = due || s.Expired(r, nowMs)
		if p.From < 0 && s.CleanTo >= s.Next {
			continue
		}
		if p.From < 0 {
			p.From = max(s.Base, s.CleanTo)
			dirty += s.dirty()
		} else {
			dirty += s.Bytes
		}
		due = due || s.MinTimestamp >= 0 && nowMs-s.MinTimestamp > r.MaxLag.Milliseconds()
	}
	if p.From < 0 {
		p.From = p.To
	}
	return p, due || dirty > 0 && float64(dirty) > r.DirtyRatio*float64(all)
}

// joinMin is how many segments are worth being made one.
const joinMin = 4

// Join returns the first range of segments, [from, to), that should be joined; to is 0 if there is
// none. They are compacted, and none is larger than all others together. So each time a record is
// written again, its segment is at least twice as large as before. This limits how often a log with
// small segments is written.
func Join(segments []Segment, r *Rules) (from, to int) {
	for from := range segments {
		for n := r.fit(segments[from:]); n >= joinMin; {
			largest, sum := 0, int64(0)
			for i, s := range segments[from : from+n] {
				sum += s.Bytes
				if s.Bytes > segments[from+largest].Bytes {
					largest = i
				}
			}
			if 2*segments[from+largest].Bytes <= sum {
				return from, from + n
			}
			n = largest // those before it may do without it
		}
	}
	return 0, 0
}

// fit is how many segments from the first on may be one.
func (r *Rules) fit(segments []Segment) int {
	bytes, oldest, newest := int64(0), int64(math.MaxInt64), int64(0)
	for i := range segments {
		s := &segments[i]
		bytes += s.Bytes
		if s.MaxTimestamp >= 0 {
			oldest, newest = min(oldest, s.MaxTimestamp), max(newest, s.MaxTimestamp)
		}
		if bytes > r.JoinedBytesMax || r.JoinedSpan > 0 && newest-oldest > r.JoinedSpan.Milliseconds() || s.CleanTo < s.Next || s.CleanMs == 0 {
			return i
		}
	}
	return len(segments)
}
