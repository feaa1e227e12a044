package replicas

import (
	"context"
	"slices"
	"sync"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/loop"
)

// Only a sealed segment can leave the disk, and only after the leader has uploaded its records.
// With segments of 1 GiB, the open segments of some hundred slow partitions fill a disk, and none
// of them is ever due. So a disk that has little left to free seals them early:
//
//	each replica   seals its open segment, unless that is small
//	a follower     asks its leader to upload as far as its own sealed segments go (rpc.Hurry)
//	the leader     seals its own segment if that is needed, and uploads it
//	each replica   removes its segment when the leader has committed it as archived (free_space.go)

const (
	// sealEvery is the pause between two rounds. hurryTimeout limits the wait for other brokers.
	sealEvery    = time.Second
	hurryTimeout = 2 * time.Second
	// Open segments that are too small to be sealed early take at most openShare of a disk
	// together. One of openBytesMax is always large enough: it fills an object in the bucket.
	openShare    = 0.05
	openBytesMax = 64 << 20
	// hurryMarksMax limits the partitions in one request to a leader.
	hurryMarksMax = 10_000
)

// SealEarly makes segments ready to leave a disk that runs short of space. It checks all data
// directories once a second, until ctx ends.
func (ps *Set) SealEarly(ctx context.Context) error {
	return loop.Every(ctx, sealEvery, func() {
		asks := map[int32][]rpc.PartitionMark{} // by leader
		for _, d := range ps.dirs.all {
			ps.sealIn(d, asks)
		}
		ps.askLeadersToSeal(ctx, asks)
	})
}

// sealIn seals the large open segments of a directory that has little left to free. It adds what
// other brokers have to upload to asks.
func (ps *Set) sealIn(d *Dir, asks map[int32][]rpc.PartitionMark) {
	free, total := d.space.available()
	// Begin before the first limit is reached, since an upload takes time.
	want := TightBytes(total) / 4 * 5
	if free >= want {
		return
	}
	all := ps.In(d)
	usages := make([]partition.Usage, len(all))
	for i, h := range all {
		usages[i] = h.Usage()
		free += usages[i].SpareBytes
	}
	if free >= want || len(all) == 0 {
		return
	}
	// The disk may be short for good, because of other files. This bound keeps it from making a
	// tiny object each second.
	openMin := min(int64(openShare*float64(total))/int64(len(all)), openBytesMax)
	for i, h := range all {
		u := usages[i]
		if !u.Uploads {
			continue
		}
		if u.OpenBytes >= openMin {
			h.Seal()
		}
		if u.SealedEnd <= u.Archived {
			continue
		}
		if l := h.Leadership(); l.Leading {
			h.Hurry(u.SealedEnd)
		} else if l.Leader >= 0 && l.Leader != ps.cfg.Node {
			asks[l.Leader] = append(asks[l.Leader], rpc.PartitionMark{ID: h.ID(), End: u.SealedEnd})
		}
	}
}

// askLeadersToSeal sends rpc.Hurry to each leader. It ignores failures: the next round asks again.
func (ps *Set) askLeadersToSeal(ctx context.Context, asks map[int32][]rpc.PartitionMark) {
	if ps.cfg.Network == nil {
		return
	}
	ctx, stop := context.WithTimeout(ctx, hurryTimeout)
	defer stop()
	var asking sync.WaitGroup
	for node, all := range asks {
		asking.Go(func() {
			for marks := range slices.Chunk(all, hurryMarksMax) {
				_, _ = rpc.Hurry.Ask(ctx, ps.cfg.Network, node, rpc.EndsRequest{Marks: marks})
			}
		})
	}
	asking.Wait()
}

// AnswerHurry answers rpc.Hurry.
func (ps *Set) AnswerHurry(_ context.Context, _ int32, r rpc.EndsRequest) (rpc.None, error) {
	for _, m := range r.Marks {
		if h, err := ps.Get(m.ID); err == nil && h.Leadership().Leading {
			h.Hurry(m.End)
		}
	}
	return rpc.None{}, nil
}
