package archive

import (
	"maps"
	"slices"
	"time"

	"tidewater/internal/record"
)

// A partition is busy if it gets more records than its part of a tail object holds. Its records go
// to the bucket once, in a segment each second, and tail objects have only its marks. The segment
// is sealed halfway between two tail objects, so that the next one announces its manifest:
//
//	time            0          0.5         1          1.5         2
//	tail objects    ●                      ●                      ●
//	busy partition              seal ─ manifest        seal ─ manifest
//
// This decides only which object has a record first. Extents and BucketEnd name what is stored, as
// they do for a partition that finds no room in an object.

// segmentWaitMax is how long a busy partition waits for a manifest after a seal. Then its records
// go into tail objects, because segments can be limited, or can fail for one partition.
const segmentWaitMax = 2 * time.Second

// sealState is the last seal of a busy partition.
type sealState struct {
	at    time.Time
	epoch record.LeaderEpoch
	// archived and committed are the end of the manifest and the high watermark at that time.
	archived, committed record.Offset
	late                bool // tail objects have taken over
}

// followed reports whether a manifest with this end has followed the seal. It may end below
// committed: the log seals only what its own disk has.
func (b sealState) followed(end record.Offset) bool { return end > b.archived || end >= b.committed }

// since returns the time that has passed. If the clock was set back, the size of that step counts,
// so that uploads do not wait for the clock to catch up.
func (t *Tails) since(at time.Time) time.Duration { return t.cfg.Now().Sub(at).Abs() }

// Busy returns the number of partitions that were busy in the last run.
func (t *Tails) Busy() int { return int(t.busyCount.Load()) }

// leaveToSegment reports whether the records of a partition stay out of the next object. end is
// that of its manifest, and next the first offset that the bucket lacks.
func (t *Tails) leaveToSegment(p HostedPartition, marks SourceState, end, next record.Offset) bool {
	id := p.Archive.Dir().ID
	if b, ok := t.busy[id]; ok && b.epoch == marks.Epoch {
		b.late = b.late || !b.followed(end) && t.since(b.at) >= segmentWaitMax
		t.busy[id] = b
		return !b.late
	}
	// While the tail is ahead of the manifest, new records would wait for the upload of old ones, which
	// may be a whole segment. The partition fills its part of the object first, and that seals it.
	if next > max(end, marks.LogStart) || next >= marks.HighWatermark || p.Source.BytesFrom(next) < int64(t.cfg.PartitionBytesMax) {
		return false
	}
	t.seal(p, marks, end)
	return true
}

func (t *Tails) seal(p HostedPartition, marks SourceState, end record.Offset) {
	p.Source.Seal()
	t.busy[p.Archive.Dir().ID] = sealState{at: t.cfg.Now(), epoch: marks.Epoch, archived: end, committed: marks.HighWatermark}
}

// sealBusy seals the busy partitions that are due, and forgets those that are no longer busy. pause
// is the time between two tail objects.
func (t *Tails) sealBusy(pause time.Duration) {
	every := t.sealEvery(pause)
	halfway := every == pause && t.since(t.lastPut) >= pause/2
	for _, id := range slices.SortedFunc(maps.Keys(t.busy), record.PartitionID.Compare) {
		b := t.busy[id]
		p, hosted := t.hosted(id)
		if !hosted {
			delete(t.busy, id)
			continue
		}
		marks := p.Source.Marks()
		_, end, known := p.Archive.Manifest()
		switch since := t.since(b.at); {
		case !known || !marks.Leading || marks.Epoch != b.epoch || marks.CopyDisabled || t.cfg.Limiter.paused():
			delete(t.busy, id)
		case !b.followed(end):
			// Another seal would only queue up. So a slow store gets fewer and larger segments.
		case b.late && t.sent[id].next > end:
			delete(t.busy, id) // new records would wait for the upload of old ones
		case since >= every || halfway && !b.at.After(t.lastPut):
			slow := float64(p.Source.BytesFrom(b.committed)) < float64(t.cfg.PartitionBytesMax)*since.Seconds()/pause.Seconds()
			// The manifests only work off older segments, perhaps at a rate limit. Tail objects can catch up
			// with a slow partition, so they take over.
			if slow && end < b.committed && p.Source.BytesFrom(end) >= int64(t.cfg.PartitionBytesMax) {
				b.late = true
				t.busy[id] = b
				continue
			}
			// A partition that has slowed down is sealed a last time. Its records are up to a second old,
			// and the next tail object is half a second away.
			if marks.HighWatermark > end {
				t.seal(p, marks, end)
			}
			if slow || marks.HighWatermark <= end {
				delete(t.busy, id)
			}
		case since >= pause && t.since(t.lastPut) >= pause && p.Source.BytesFrom(end) < int64(t.cfg.PartitionBytesMax):
			delete(t.busy, id) // seals are rare, and its records fit into the object that is due
		}
	}
	t.busyCount.Store(int64(len(t.busy)))
}

// sealEvery returns the time between two seals of a busy partition. That is pause, unless manifests
// are large: each seal writes a whole one, with all objects that wait for their deletion. In each
// pause, they may together have the bytes of a tail object. But as many partitions may always seal
// as would fill that object, since they would seal then, too.
func (t *Tails) sealEvery(pause time.Duration) time.Duration {
	bytes := 0
	for id := range t.busy { // a sum: the order does not matter
		if p, ok := t.hosted(id); ok {
			bytes += p.Archive.manifestBytes()
		}
	}
	objects := float64(min(bytes, len(t.busy)*t.cfg.PartitionBytesMax)) / float64(t.cfg.ObjectBytesMax)
	return max(pause, time.Duration(objects*float64(pause)))
}
