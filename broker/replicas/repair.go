package replicas

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/log/segment"
	"tidewater/internal/guard"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/loop"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

const (
	// repairEvery is how often corrupt segments are repaired, which readers or the scrub have
	// found, and how often the scrub reads.
	repairEvery = time.Second
	// repairTimeout limits how long one round waits for other brokers and the bucket, so that one
	// partition does not delay the others for long.
	repairTimeout = 2 * time.Minute
	// scrubRoundEvery is how often the whole disk is read, if the rate allows it. A record is lost
	// if all of its replicas become corrupt within that time.
	scrubRoundEvery = 24 * time.Hour
	// scrubPartitionsMax limits the partitions of one step, since each opens a file.
	scrubPartitionsMax = 16
)

// repairer reads all segments slowly from end to end, to find corruption before it is needed, and
// rebuilds corrupt segments from other replicas or the bucket.
type repairer struct {
	ps    *Set
	left  []record.PartitionID // what this round has not read to its end, in order
	begun bool                 // the first round has begun
	next  time.Time            // when the next one begins
	// repaired is what segment.Cache.Damages returned when a look last found no damage, at repairedAt.
	repaired   uint64
	repairedAt time.Time
}

func (r *repairer) run(ctx context.Context) error {
	r.next = time.Now().Add(repairEvery)
	rate := r.ps.cfg.ScrubBytesPerSecond
	return loop.Every(ctx, repairEvery, func() {
		if rate > 0 {
			// A repair is urgent, so only the scrub is a job. The error ends the loop, too.
			_ = r.ps.cfg.Scheduler.Do(ctx, scheduler.Scrub, "", func() { r.scrub(ctx, rate*int64(repairEvery)/int64(time.Second), time.Now()) })
		}
		r.repair(ctx)
	})
}

// repair repairs all damaged partitions. It looks for them only if there may be one.
func (r *repairer) repair(ctx context.Context) {
	// Read the count first: damage that is found during the loop then causes another look.
	damages, found := r.ps.files.Damages(), false
	// A replica is not listed while it moves to another directory, so look now and then in any case.
	if damages == r.repaired && time.Since(r.repairedAt) < allEvery {
		return
	}
	round, stop := context.WithTimeout(ctx, repairTimeout)
	defer stop()
	var failed []problem.Problem
	for _, h := range r.ps.All() {
		if len(h.Damaged()) == 0 {
			continue
		}
		found = true
		err := guard.Call(func() error { return h.Repair(round) })
		r.ps.stepped(ctx, h, "repair", &h.mending, err)
		if left := h.Damaged(); err != nil && len(left) > 0 {
			failed = append(failed, damageProblem(h.Name(), h.on.Path, left))
		}
	}
	r.ps.Unrepaired.found.Store(&failed)
	if !found {
		r.repaired, r.repairedAt = damages, time.Now()
	}
}

// RepairFailures has the replicas whose damaged segments the last round has failed to repair.
type RepairFailures struct {
	found atomic.Pointer[[]problem.Problem]
}

// Problems returns one problem for each such replica.
func (u *RepairFailures) Problems() []problem.Problem {
	if found := u.found.Load(); found != nil {
		return slices.Clone(*found)
	}
	return nil
}

func damageProblem(partition, dir string, damaged []segment.Damage) problem.Problem {
	first, end := damaged[0], damaged[len(damaged)-1].Info.Next
	return problem.Problem{
		Cause: fmt.Sprintf("partition %s has damaged records between offsets %d and %d, and their repair fails: %v",
			partition, first.Info.Base, end, first.Err),
		Remedy: fmt.Sprintf("check the disk of data directory %s; the broker's log says why the repair fails. "+
			"Start a broker that has a replica, or make the bucket reachable. If there is no other copy, "+
			"give up all records before offset %d with 'tidewater topic trim'", dir, end),
	}
}

// scrub reads about bytesMax bytes of segments. It begins where the last call stopped.
func (r *repairer) scrub(ctx context.Context, bytesMax int64, now time.Time) {
	if len(r.left) == 0 && !now.Before(r.next) {
		r.beginRound(now)
	}
	for looked := 0; len(r.left) > 0 && looked < scrubPartitionsMax && bytesMax > 0; looked++ {
		h, err := r.ps.Get(r.left[0])
		if err != nil { // the replica has left
			r.left = r.left[1:]
			continue
		}
		var read int64
		var end bool
		err = guard.Call(func() (err error) {
			read, end, err = h.Scrub(ctx, bytesMax)
			return err
		})
		r.ps.stepped(ctx, h, "scrub", &h.scrubbing, err)
		bytesMax -= read
		if !end && err == nil {
			return
		}
		r.left = r.left[1:]
	}
}

// beginRound lists the partitions of a round.
func (r *repairer) beginRound(now time.Time) {
	all := r.ps.All()
	if !r.begun {
		all = fromRandomSegment(all)
	}
	for _, h := range all {
		r.left = append(r.left, h.ID())
	}
	r.begun, r.next = true, now.Add(scrubRoundEvery)
}

// fromRandomSegment orders replicas for a round that begins at the segment with a random byte of
// the disks. So a broker that always restarts within a round still gets to every segment.
func fromRandomSegment(all []*Replica) []*Replica {
	sizes, total := make([]int64, len(all)), int64(0)
	for i, h := range all {
		sizes[i] = h.LocalBytes()
		total += sizes[i]
	}
	skip := rand.Int64N(max(total, 1))
	for i, h := range all {
		if skip < sizes[i] {
			h.SeekScrub(skip)
			return slices.Concat(all[i:], all[:i+1]) // h comes again, for its skipped segments
		}
		skip -= sizes[i]
	}
	return all
}

// others returns the brokers that are up and have another replica of a partition.
func (ps *Set) others(id record.PartitionID) []int32 {
	var out []int32
	if p := ps.view().PartitionOf(id); p != nil {
		for _, node := range p.Nodes() {
			if node != ps.cfg.Node && ps.up(node) {
				out = append(out, node)
			}
		}
	}
	return out
}
