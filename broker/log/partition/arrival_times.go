package partition

import (
	"slices"

	"tidewater/broker/log/segment"
	"tidewater/internal/record"
)

// arrivalTimes gives segments an age although producers choose the timestamps. By its timestamps,
// one record from the future would keep its segment young. Segments leave the disk in order, so
// that one would keep all later ones on the disk.
//
// A segment with such a record counts from when this process first saw it with all its records. A
// restart begins that again. retention.ms goes by the timestamps, as in Kafka: it deletes records.
//
// Only trim uses it, which runs as one step at a time.
type arrivalTimes struct {
	seen map[record.Offset]int64 // in ms since the Unix epoch, by the end of the segment
}

// date returns segments whose MaxTimestamp is no later than the arrival of their records. infos
// must be all segments of the log.
func (a *arrivalTimes) date(infos []segment.Info, nowMs int64) []segment.Info {
	before := a.seen
	a.seen = nil // those that have grown or are gone are dropped
	for i, in := range infos {
		at, known := before[in.Next]
		if in.Base == in.Next || !known && in.MaxTimestamp <= nowMs {
			continue
		}
		if !known {
			at = nowMs
		}
		if a.seen == nil {
			a.seen, infos = map[record.Offset]int64{}, slices.Clone(infos)
		}
		a.seen[in.Next], infos[i].MaxTimestamp = at, min(in.MaxTimestamp, at)
	}
	return infos
}
