package archive

import (
	"math"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A quiet partition fills its active segment slowly. Until that is sealed and uploaded, no manifest
// covers the batches, and their tail object and all later ones have to stay. A restore has to read
// them all, so the broker seals such segments early.
//
// The upload of a segment costs three writes and a list, and a tail object costs one write. So a
// broker with many partitions keeps more tail objects, and seals at an even rate.
const (
	// liveTailsMin and liveTailsMax bound how many objects may follow one that a partition still
	// needs. At one object a second, they are 17 and 67 minutes.
	liveTailsMin, liveTailsMax = 1000, 4000
	// liveTailBytesMax bounds the size of these objects if they are more than liveTailsMin.
	liveTailBytesMax = 1 << 30
	// tailsPerSeal is the number of objects between two seals, if the bounds allow it.
	tailsPerSeal = 2
	// sealObjects is how many objects one partition may fill until it seals: 64 MiB. A restore has to
	// copy these bytes, and a new leader has to upload them again.
	sealObjects = 8
)

// sealLarge counts a new extent, and seals its partition when that has filled sealObjects. last is
// the partition's state before the extent.
func (b *tailBuilder) sealLarge(p HostedPartition, x *manifest.Extent, last sentMarks) {
	bytes := b.unsealed[x.Partition] + x.Length
	if x.Archived != last.archived {
		bytes = x.Length
	}
	if bytes >= sealObjects*int64(b.cfg.ObjectBytesMax) {
		sealThrough(p.Source, x.Next)
		bytes = 0
	}
	b.unsealed[x.Partition] = bytes
}

// sealThrough makes sure that a segment with an offset is on its way to the bucket. If one is,
// another seal would only queue a small segment behind it.
func sealThrough(s Source, offset record.Offset) {
	if sealed := s.Sealed(offset); len(sealed) == 0 || sealed[0].Delayed {
		s.Seal()
	}
}

// sealOld seals the segments of the partitions whose batches have waited longest for a manifest.
// newest is the number of the newest confirmed object.
func (t *Tails) sealOld(newest uint64) {
	if t.cfg.Limiter.paused() {
		return
	}
	var sources []Source
	var ages []int
	for _, u := range t.trim.oldestFirst() {
		p, hosted := t.hosted(u.dir.ID)
		if !hosted {
			continue
		}
		switch _, _, leads := p.Archive.Manifest(); {
		case !leads:
		case p.Source.Marks().CopyDisabled:
			// The builder does this, too, but knows only the tail of the present term and archive.
			p.Archive.cover(u.ends[len(u.ends)-1].end)
		default:
			sources, ages = append(sources, p.Source), append(ages, int(newest-u.first()))
		}
	}
	for _, s := range sources[:sealsDue(ages, t.trim.meanBytes())] {
		s.Seal()
	}
}

// sealsDue returns how many partitions have to seal now. ages has the number of objects after the
// oldest one that each partition needs, highest first. objectBytes is the mean size of an object.
func sealsDue(ages []int, objectBytes int) int {
	limit := max(liveTailsMin, min(tailsPerSeal*len(ages), liveTailsMax, liveTailBytesMax/max(objectBytes, 1)))
	spacing := min(tailsPerSeal, float64(limit)/float64(len(ages)))
	due := 0
	for i, age := range ages {
		// Partition i has to seal within limit-age objects. That time has room for some seals at the even
		// rate. If more partitions than that are before it, the oldest cannot wait.
		room := int(math.Ceil(float64(max(limit-age, 0)) / spacing))
		due = max(due, i+1-room)
	}
	return due
}
