package readreplica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// series is one series of tail objects.
type series struct {
	*remote.TailReader
	// passed is, for the partitions that are not followed, the first object that may
	// have something of them: should they be followed, reading goes back there.
	passed map[record.PartitionID]uint64

	ended   time.Time // when there was no further object; zero: there may be one
	alive   time.Time // when an object was found last
	news    time.Time // when one was that had something of a partition
	damaged bool      // the object found last cannot be read
	// read is up to when all objects were read: by our clock at the end of the series,
	// by the source's before.
	read time.Time
}

// due reports whether it is time to look for the next object.
func (s *series) due(now time.Time) bool {
	switch pause := now.Sub(s.ended); {
	case now.Sub(s.news) < newsLast:
		return true
	case now.Sub(s.alive) < deadAfter:
		return pause >= lookEvery
	default:
		return pause >= lookDeadEvery
	}
}

// caughtUp notes that all is read that there is. What cannot be read is lacking while its
// broker lives; later those that lead its logs now tell what they hold.
func (s *series) caughtUp(now time.Time) {
	if !s.damaged || now.Sub(s.alive) >= deadAfter {
		s.read = now
	}
}

// tailsPerRunMax bounds how many objects of one series one run reads.
const tailsPerRunMax = 32

// How often a series is looked at, since each look is billed. While it has news, and for
// newsLast after, each run looks; then once a second, for which lookEvery leaves room: runs
// are not exactly as far apart as they should be. After deadAfter without a sign of life,
// of which there is one each 10 s, it is most likely that of a broker that is no more.
const (
	newsLast      = 3 * time.Second
	lookEvery     = 900 * time.Millisecond
	deadAfter     = time.Minute
	lookDeadEvery = 5 * time.Second
)

// doubt has the manifests of all partitions read again, because tail objects are gone that this
// replica did not read. Each may have announced a manifest, and a quiet partition announces it
// once. Until its manifest is read, a partition lags since the time up to which all was read.
func (c *Cluster) doubt(since time.Time) {
	for _, f := range c.follows() {
		f.looked, f.tried = time.Time{}, time.Time{}
		f.doubt(since)
	}
}

// listSeries follows the series that are there now.
func (c *Cluster) listSeries(ctx context.Context) error {
	list, err := manifest.ListSeries(ctx, c.cfg.Store, c.layout)
	if err != nil {
		return err
	}
	var all []*series
	for _, name := range list {
		i := slices.IndexFunc(c.series, func(s *series) bool { return s.Series() == name })
		if i >= 0 {
			all = append(all, c.series[i])
		} else {
			now := c.cfg.Now()
			all = append(all, &series{
				TailReader: remote.NewTailReader(c.cfg.Store, c.layout, name, c.cfg.Now), passed: map[record.PartitionID]uint64{},
				alive: now, news: now, read: now,
			})
		}
	}
	c.series, c.listed = all, true
	return nil
}

// CaughtUp reports whether the last RunOnce has read all tail objects, and a partition has all that
// they say of it. After a start that takes several runs. RunOnce must not run.
func (c *Cluster) CaughtUp(id record.PartitionID) bool {
	f := c.follow(id)
	if f == nil || !c.listed || slices.ContainsFunc(c.series, func(s *series) bool { return s.ended.IsZero() }) {
		return false
	}
	// A source that was lost never uploads the rest.
	since := f.lacksSince()
	return since.IsZero() || c.cfg.Now().Sub(since) >= deadAfter
}

// readTails applies what is new in one series.
func (c *Cluster) readTails(ctx context.Context, s *series, now time.Time) error {
	if !s.due(now) {
		s.caughtUp(now) // the pause is too short to count as lag
		return nil
	}
	s.ended = time.Time{}
	var faults []error
	for range tailsPerRunMax {
		if err := c.makeRoom(); err != nil {
			faults = append(faults, err)
		}
		if c.memory() > c.cfg.MemoryMax {
			break
		}
		t, err := s.Next(ctx)
		if s.Gap() {
			c.doubt(s.read)
		}
		if errors.Is(err, manifest.ErrCorrupt) {
			s.alive, s.damaged = now, true
		}
		if err != nil {
			faults = append(faults, err)
			break
		}
		if t == nil {
			s.ended = now
			s.caughtUp(now)
			break
		}
		s.alive, s.damaged, s.read = now, false, time.UnixMilli(t.Created)
		if len(t.Extents) > 0 {
			s.news = now
		}
		for i := range t.Extents {
			if err := c.readExtent(s, t, &t.Extents[i]); err != nil {
				faults = append(faults, err)
			}
		}
	}
	return errors.Join(faults...)
}

// readExtent applies what a tail object has of one partition. When its batches are damaged
// what is said of them still counts: the partition lacks them until a manifest has them.
func (c *Cluster) readExtent(s *series, t *manifest.Tail, x *manifest.Extent) error {
	f := c.follow(x.Partition)
	if f == nil {
		if _, ok := s.passed[x.Partition]; !ok {
			s.passed[x.Partition] = t.Number
		}
		return nil
	}
	batches, err := t.Batches(x)
	if err != nil {
		err = fmt.Errorf("tail of %s-%d: %w", x.Topic, x.Partition.Partition, err)
	}
	f.wanted = max(f.wanted, x.Manifest)
	f.apply(x, batches, time.UnixMilli(t.Created))
	return err
}
