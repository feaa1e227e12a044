package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Outage reports whether an error is one of the whole bucket, so that a loop may pause for long
// (loop.Retry). The error of one partition, such as a corrupt segment, must not delay the others.
func Outage(err error) bool {
	return errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, manifest.ErrFenced)
}

// RootWatch re-reads the cluster's root, so that a broker of an incarnation
// that was passed stops acking tiered topics.
type RootWatch struct {
	Store  objstore.Store
	Layout manifest.Layout
	// Passed is called each time a newer incarnation is seen.
	Passed func(error)
}

// RunOnce looks once; call it each second. An unreachable bucket is an error
// and changes nothing.
func (r *RootWatch) RunOnce(ctx context.Context) error {
	err := manifest.CheckRoot(ctx, r.Store, r.Layout)
	if errors.Is(err, manifest.ErrFenced) {
		r.Passed(err)
	}
	return err
}

// Set holds the partitions of a broker. It is safe for concurrent use, except
// that RunOnce and RunWith belong to one caller.
type Set struct {
	mu   sync.Mutex
	list []HostedPartition // sorted by partition id
	// shared: List has returned list, so a change needs a copy. A start adds thousands of partitions.
	shared bool
	// first begins the next RunWith: the first partition that the Limiter let upload nothing.
	first record.PartitionID
}

// Add puts a partition in; one with the same id is replaced.
func (s *Set) Add(p HostedPartition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, found := slices.BinarySearchFunc(s.list, p.Archive.Dir().ID, compareHosted)
	if s.unshare(); found {
		s.list[i] = p
	} else {
		s.list = slices.Insert(s.list, i, p)
	}
}

func (s *Set) unshare() {
	if s.shared {
		s.list, s.shared = slices.Clone(s.list), false
	}
}

// Remove takes a partition out.
func (s *Set) Remove(id record.PartitionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, found := slices.BinarySearchFunc(s.list, id, compareHosted); found {
		s.unshare()
		s.list = slices.Delete(s.list, i, i+1)
	}
}

func compareHosted(p HostedPartition, id record.PartitionID) int {
	return p.Archive.Dir().ID.Compare(id)
}

// List returns the partitions sorted by id; nobody changes the slice. It serves
// as TailsConfig.Partitions.
func (s *Set) List() []HostedPartition {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shared = true
	return s.list
}

// ManifestEnd returns the exclusive end of a partition's newest manifest, or 0 if that is not known
// in the term that this broker leads. A restore gets these records, also before the log has
// recorded them as archived.
func (s *Set) ManifestEnd(id record.PartitionID) record.Offset {
	list := s.List()
	if i, found := slices.BinarySearchFunc(list, id, compareHosted); found {
		if _, end, known := list[i].Archive.Manifest(); known {
			return end
		}
	}
	return 0
}

// RunOnce runs every partition once, in order.
func (s *Set) RunOnce(ctx context.Context) error {
	var faults []error
	for _, p := range s.List() {
		if _, err := runPartition(ctx, p, math.MaxInt); err != nil {
			faults = append(faults, err)
		}
	}
	return errors.Join(faults...)
}

// runsPerPassMax ends the turn of a partition that seals segments as fast as they are uploaded.
const runsPerPassMax = 16

// overtakeEvery is how often the largest backlogs get a further turn in a long pass. They would
// otherwise fill the disk while thousands of other partitions upload tiny segments.
const overtakeEvery = time.Second

// RunWith is RunOnce with several uploads at a time. It leaves the rest of a long backlog to the
// next call. If the Limiter allows less than the partitions have, they take turns.
func (s *Set) RunWith(ctx context.Context, workers int) error {
	list := s.List()
	begin, _ := slices.BinarySearchFunc(list, s.first, compareHosted)
	at := func(i int) HostedPartition { return list[(begin+i)%len(list)] }
	type turn struct {
		i         int
		overtakes bool
	}
	work := make(chan turn)
	taken := make([]atomic.Bool, len(list)) // it runs, has failed, or was starved
	var mu sync.Mutex
	var faults []error
	firstStarved := len(list)
	var wg sync.WaitGroup
	for range min(workers, len(list)) {
		wg.Go(func() {
			for t := range work {
				if at(t.i).Archive.postponed() {
					continue
				}
				starved, err := runPartition(ctx, at(t.i), runsPerPassMax)
				taken[t.i].Store(starved || err != nil)
				mu.Lock()
				if err != nil {
					faults = append(faults, err)
				}
				if starved && !t.overtakes {
					firstStarved = min(firstStarved, t.i)
				}
				mu.Unlock()
			}
		})
	}
	give := func(t turn) {
		taken[t.i].Store(true)
		work <- t
	}
	var overtaken time.Time
	for i := range list {
		switch now := at(i).Archive.cfg.Now; {
		case now == nil:
		case i == 0:
			overtaken = now()
		case i%workers == 0 && now().Sub(overtaken) >= overtakeEvery: // at most half of the turns
			for _, large := range largestBacklogs(at, taken, workers) {
				give(turn{i: large, overtakes: true})
			}
			overtaken = now()
		}
		give(turn{i: i})
	}
	close(work)
	wg.Wait()
	if firstStarved < len(list) {
		s.first = at(firstStarved).Archive.Dir().ID
	}
	return errors.Join(faults...)
}

// largestBacklogs returns the n partitions with the most bytes to upload that are not taken.
func largestBacklogs(at func(int) HostedPartition, taken []atomic.Bool, n int) (found []int) {
	bytes := make([]int64, len(taken))
	for i := range taken {
		src := at(i).Source
		marks := src.Marks()
		if taken[i].Load() || !marks.Leading || marks.CopyDisabled {
			continue
		}
		for _, s := range src.Sealed(max(marks.Archived, marks.LogStart)) {
			if s.Delayed {
				break
			}
			bytes[i] += s.Bytes
		}
		if bytes[i] > 0 {
			found = append(found, i)
		}
	}
	slices.SortStableFunc(found, func(a, b int) int { return cmp.Compare(bytes[b], bytes[a]) })
	return found[:min(n, len(found))]
}

// runPartition runs a partition until it has nothing more to do now, but at most runsMax times.
// starved reports that it has something to upload, and the Limiter allowed none of it.
func runPartition(ctx context.Context, p HostedPartition, runsMax int) (starved bool, err error) {
	uploaded := 0
	for runs := 0; runs < runsMax && ctx.Err() == nil; runs++ {
		res, err := p.Archive.RunOnce(ctx)
		if err != nil {
			d := p.Archive.Dir()
			return false, fmt.Errorf("archive %s-%d: %w", d.Topic, d.ID.Partition, err)
		}
		if uploaded += res.Segments; !res.More {
			return res.Limited && uploaded == 0, nil
		}
	}
	return false, ctx.Err()
}
