package readreplica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// series is one series of tail objects.
type series struct {
	*remote.TailReader
	// passed maps each partition that is not followed to the first object that may have its data. If
	// the partition is followed later, reading restarts there.
	passed map[record.PartitionID]passedObject
	unread uint64 // the number after the highest one of an object that was applied
	// back is where the series must go back to, nil if nowhere. That waits while rereads is set: from
	// the last rewind until the end of the series. Otherwise new records might never be reached.
	back    *uint64
	rereads bool

	ended   time.Time // when there was no further object; zero: there may be one
	alive   time.Time // when an object was found last
	news    time.Time // when an object with an extent was found last
	damaged bool      // the object found last cannot be read
	// read is the time up to which all objects were read. At the end of the series it is by the local
	// clock, before the end by the source's clock.
	read time.Time
}

// passedObject is the number of a tail object, and when the replica passed it.
type passedObject struct {
	number uint64
	at     time.Time
	left   bool // the partition was followed before; at is then when it left, or last had batches
}

// stale reports whether a partition has left so long ago that its new tail cannot begin there.
func (p passedObject) stale(now time.Time) bool { return p.left && now.Sub(p.at) >= passedFor }

// All partitions wait while a series is read again, and any user can make its topics come and go.
// So a series goes back only as far as a topic's records can precede its metadata. If records are
// missed nevertheless, their partition lags until its next manifest.
const (
	// passedFor is how long a partition stays in passed, once newer metadata lack it.
	passedFor = 30 * time.Second
	// overlapObjects is how far a series goes back, from where a partition left, when that returns.
	overlapObjects = 10
)

// leave notes that a partition is no longer followed. If its tiering is enabled again, the source
// uploads all its records again, and may have begun with that.
func (s *series) leave(id record.PartitionID, now time.Time) {
	s.passed[id] = passedObject{max(s.unread, overlapObjects+1) - overlapObjects - 1, now, true}
}

// pass notes an extent of a partition that is not followed.
func (s *series) pass(x *manifest.Extent, number uint64, now time.Time) {
	switch p, known := s.passed[x.Partition]; {
	case number < s.unread: // a second reading must not keep an old position alive
	case !known || p.stale(now):
		s.passed[x.Partition] = passedObject{number: number, at: now}
	case p.left && x.Length > 0: // its new tail has begun, and its metadata follow soon
		s.passed[x.Partition] = passedObject{p.number, now, true}
	}
}

// goBack makes the series go back to an object soon.
func (s *series) goBack(number uint64) {
	if s.back == nil || number < *s.back {
		s.back = &number
	}
}

// rewind carries out goBack, unless the series is still being read again.
func (s *series) rewind() {
	if s.back != nil && !s.rereads {
		s.Back(*s.back)
		s.back, s.rereads, s.ended = nil, true, time.Time{}
	}
}

// forgetPassed removes the old entries of passed. Call it after goBack, for new metadata.
func (s *series) forgetPassed(now time.Time) {
	maps.DeleteFunc(s.passed, func(_ record.PartitionID, p passedObject) bool { return now.Sub(p.at) >= passedFor })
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

// caughtUp records that the series was read to its end. A damaged last object counts as lag until
// deadAfter has passed. By then its broker is probably down, and the tails of the new leaders
// report the state of its partitions.
func (s *series) caughtUp(now time.Time) {
	if !s.damaged || now.Sub(s.alive) >= deadAfter {
		s.read = now
	}
}

const (
	// tailWaitsMax bounds how often one run waits for the bucket to read objects of one series.
	tailWaitsMax = 32
	// aheadBytesMax limits the objects of all series that are read ahead, and so does half of
	// Config.MemoryMax. Each series may read one object in any case.
	aheadBytesMax = 128 << 20
	// pollAgainAfter is when a run returns to a series at its end, while another one keeps it busy.
	pollAgainAfter = 250 * time.Millisecond
)

// Polling intervals of a series; each request is billed. Every run polls a series for newsLast
// after it had data. After that it is polled once a second; lookEvery is a little shorter because
// runs are not evenly spaced. A live broker writes an object every 10 s, so after deadAfter without
// one the broker is probably down, and lookDeadEvery applies.
const (
	newsLast      = 3 * time.Second
	lookEvery     = 900 * time.Millisecond
	deadAfter     = time.Minute
	lookDeadEvery = 5 * time.Second
)

// doubt schedules a reload of all manifests, because tail objects were skipped. Each of them may
// have announced a manifest, and a quiet partition announces its manifest only once. Until its
// manifest is read, a partition counts as lagging from the time since on.
func (c *Cluster) doubt(since time.Time) {
	for _, f := range c.follows() {
		f.looked, f.tried = time.Time{}, time.Time{}
		f.doubt(since)
	}
}

// listSeries updates c.series from the bucket. Known series keep their position.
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
			r := remote.NewTailReader(c.cfg.Store, c.layout, name, c.cfg.Now)
			r.Select(c.wants)
			all = append(all, &series{TailReader: r, passed: map[record.PartitionID]passedObject{}, alive: now, news: now, read: now})
		}
	}
	c.series, c.listed = all, true
	// A new series usually begins after a gap. Find that out now, so that the manifests are read once.
	c.each(len(all), func(i int) { _ = all[i].Start(ctx) }) // Next tries again, and reports the error
	for _, s := range all {
		if s.Gap() {
			c.doubt(s.read)
		}
	}
	return nil
}

// wants reports whether the replica needs the batches of an extent.
func (c *Cluster) wants(x *manifest.Extent) bool {
	f := c.follow(x.Partition)
	return f != nil && x.Next > f.tailsFrom()
}

// CaughtUp reports whether the last RunOnce has read all tail objects, and the partition has all
// records that they announce. After a start this takes several runs. CaughtUp must not be called
// concurrently with RunOnce.
func (c *Cluster) CaughtUp(id record.PartitionID) bool {
	f := c.follow(id)
	if f == nil || !c.listed || slices.ContainsFunc(c.series, func(s *series) bool { return s.ended.IsZero() || s.back != nil }) {
		return false
	}
	// A source that was lost never uploads the missing records, so stop waiting after deadAfter.
	since := f.lacksSince()
	return since.IsZero() || c.cfg.Now().Sub(since) >= deadAfter
}

// readTails applies what is new in all series. In each round the series wait for the bucket at the
// same time, and then their objects are applied one after the other.
func (c *Cluster) readTails(ctx context.Context, now time.Time) error {
	var active []*series
	for _, s := range c.series {
		if s.rewind(); s.due(now) {
			s.ended, active = time.Time{}, append(active, s)
		} else {
			s.caughtUp(now) // the pause is too short to count as lag
		}
	}
	var faults []error
	// If the spool cannot free enough memory, reading stops until a manifest does (see heaviest).
	hasRoom := func() bool {
		faults = append(faults, c.makeRoom())
		return c.MemoryBytes() <= c.cfg.MemoryMax
	}
	polled := c.cfg.Now()
	for round := 0; round < tailWaitsMax && len(active) > 0 && hasRoom(); round++ {
		// The backlog of one series must not delay the new records of the others.
		if at := c.cfg.Now(); at.Sub(polled) >= pollAgainAfter {
			polled = at
			for _, s := range c.series {
				if !s.ended.IsZero() && s.due(at) {
					s.ended, active = time.Time{}, append(active, s)
				}
			}
		}
		tails, errs := c.nextOfAll(ctx, active)
		if c.outlived(ctx, active, tails, now) {
			break
		}
		var unfinished []*series
		for i, s := range active {
			t, err := tails[i], errs[i]
			faults = append(faults, c.applyNext(s, t, err, now))
			for t != nil && s.Ready() && hasRoom() {
				t, err = s.Next(ctx)
				faults = append(faults, c.applyNext(s, t, err, now))
			}
			if t != nil {
				unfinished = append(unfinished, s)
			}
		}
		active = unfinished
	}
	return errors.Join(faults...)
}

// lateAfter is the silence of a series after which its next records may be those of a dead cluster.
const lateAfter = 3 * time.Second

// outlived reports whether a silent series has new records although the cluster was restored or
// promoted. A delayed request can close the gap of a crash, at which the successor has ended its
// logs. The objects are then put back, and the next run switches to the successor.
func (c *Cluster) outlived(ctx context.Context, list []*series, tails []*manifest.Tail, now time.Time) bool {
	late := false
	for i, t := range tails {
		late = late || t != nil && t.DataBytes > 0 && now.Sub(list[i].alive) >= lateAfter
	}
	// If the store does not answer, the next sweep finds a successor, and the logs go back then.
	if !late || !errors.Is(manifest.CheckRoot(ctx, c.cfg.Store, c.layout), manifest.ErrFenced) {
		return false
	}
	if newest, err := newestComplete(ctx, c.cfg.Store, c.cfg.Layout, c.layout.Incarnation); err != nil || newest == c.layout.Incarnation {
		return false
	}
	for i, t := range tails {
		if t != nil {
			list[i].Back(t.Number)
		}
	}
	c.swept = time.Time{}
	return true
}

// nextOfAll returns the result of Next for each series. They share the memory for reading ahead.
func (c *Cluster) nextOfAll(ctx context.Context, list []*series) ([]*manifest.Tail, []error) {
	tails, errs := make([]*manifest.Tail, len(list)), make([]error, len(list))
	c.each(len(list), func(i int) {
		if c.cfg.Requests > 1 {
			list[i].ReadAhead(parallel.AtMost(max(c.cfg.Requests/len(list), 1)), min(aheadBytesMax, c.cfg.MemoryMax/2)/int64(len(list)))
		}
		tails[i], errs[i] = list[i].Next(ctx)
	})
	return tails, errs
}

// applyNext applies a result of s.Next.
func (c *Cluster) applyNext(s *series, t *manifest.Tail, err error, now time.Time) error {
	// Check before the error: Next may have skipped objects even if it returns none.
	if s.Gap() {
		c.doubt(s.read)
	}
	if errors.Is(err, manifest.ErrCorrupt) {
		s.alive, s.damaged = now, true
	}
	if err != nil {
		return err
	}
	if t == nil {
		s.ended, s.rereads = now, false
		s.caughtUp(now)
		return nil
	}
	s.alive, s.damaged, s.read = now, false, time.UnixMilli(t.Created)
	if len(t.Extents) > 0 {
		s.news = now
	}
	var faults []error
	for i := range t.Extents {
		if err := c.readExtent(s, t, i); err != nil {
			faults = append(faults, err)
		}
	}
	s.unread = max(s.unread, t.Number+1)
	return errors.Join(faults...)
}

// readExtent applies one partition's extent of a tail object. If the batches are damaged, the
// extent's offsets are still applied, and the partition lags until a manifest covers them.
func (c *Cluster) readExtent(s *series, t *manifest.Tail, i int) (err error) {
	x := &t.Extents[i]
	f := c.follow(x.Partition)
	if f == nil {
		s.pass(x, t.Number, c.cfg.Now())
		return nil
	}
	var batches [][]byte
	if data := s.Data(i); data != nil {
		if batches, err = x.Batches(data); err != nil {
			err = fmt.Errorf("tail of %s-%d: tail %s/%d: %w", x.Topic, x.Partition.Partition, t.Series, t.Number, err)
		}
	}
	f.wanted = max(f.wanted, x.Manifest)
	f.apply(x, batches, time.UnixMilli(t.Created))
	return err
}
