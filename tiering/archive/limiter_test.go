package archive_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// limited is one partition with its tail, under limits that a test changes.
type limited struct {
	*world
	limits archive.Limits
	p      *archive.Partition
	tail   *archive.Tails
}

func newLimited(t *testing.T) *limited {
	l := &limited{world: newWorld(t)}
	l.boot()
	return l
}

func (l *limited) limiter() *archive.Limiter {
	return &archive.Limiter{Limits: func() archive.Limits { return l.limits }, Now: l.now}
}

// boot starts a new life of the archive and of the tail.
func (l *limited) boot() {
	limiter := l.limiter()
	l.p = l.partition(l.log, func(c *archive.Config) { c.Limiter = limiter })
	s, err := manifest.ClaimSeries(l.t.Context(), l.mem, l.dir.Layout, 1, uint32(l.lives), "test")
	l.must(err)
	l.tail = archive.NewTails(archive.TailsConfig{Store: l.store, Layout: l.dir.Layout, Series: s, ObjectBytesMax: 8 << 10, Limiter: limiter, Now: l.now,
		Partitions: func() []archive.HostedPartition { return []archive.HostedPartition{{Source: l.log, Archive: l.p}} }})
}

// seconds lets time pass. In each second the log seals if it was asked to, both uploads run, and
// the disk drops all that it may.
func (l *limited) seconds(n int) {
	for range n {
		l.clock = l.clock.Add(time.Second)
		if l.log.SealWanted() {
			l.log.Roll()
		}
		l.run(l.p)
		l.must(l.tail.RunOnce(l.t.Context()))
		l.log.TrimLocal()
	}
}

func (l *limited) wantEnds(archived, inTail record.Offset) {
	l.t.Helper()
	if end, _ := l.log.Archived(); end != archived || l.tail.BucketEnd(l.dir.ID) != inTail {
		l.t.Fatalf("segments end at %d and the tail at %d, want %d and %d", end, l.tail.BucketEnd(l.dir.ID), archived, inTail)
	}
}

// holds are the ways to stop all uploads of records.
func holds() map[string]func(l *limited, on bool) {
	return map[string]func(*limited, bool){
		"paused":   func(l *limited, on bool) { l.limits.Paused = on },
		"disabled": func(l *limited, on bool) { l.log.CopyDisabled = on },
	}
}

// While uploads are paused or disabled, no record reaches the bucket and none counts as archived,
// so the disk keeps them. Deletions still reach the bucket. Uploads resume although the log start
// has moved past the bucket's end, into a batch of a waiting segment.
func TestHeldUploadsArchiveNothingAndResume(t *testing.T) {
	for name, hold := range holds() {
		t.Run(name, func(t *testing.T) {
			l := newLimited(t)
			l.fill(l.log, 10)
			l.log.Roll()
			l.seconds(1)
			hold(l, true)
			for range 5 {
				l.fill(l.log, 2)
				l.log.Roll()
				l.seconds(1)
			}
			l.wantEnds(30, 30)
			if n := len(l.readAll()); n != 1 {
				t.Errorf("%d tail objects, although only the first had news", n)
			}
			want := l.log.Bytes(39, 60)
			l.log.Trim(40)
			l.seconds(1)
			if start := l.tail.BucketStart(l.dir.ID); start != 40 {
				t.Errorf("the bucket has the log start %d", start)
			}
			hold(l, false)
			l.seconds(2)
			l.wantEnds(60, 60)
			if got := l.cold(); len(want) == 0 || !bytes.Equal(got, want) {
				t.Errorf("the bucket has %d bytes that differ from the %d of the log", len(got), len(want))
			}
		})
	}
}

// The bucket loses its manifests while uploads are held back. The log has recorded the records as
// archived, so the disk may drop them at any time: they are uploaded again at once.
func TestHeldUploadsStillReplaceLostManifests(t *testing.T) {
	all := holds()
	all["delayed"] = func(l *limited, on bool) { l.log.Delayed = on }
	for name, hold := range all {
		t.Run(name, func(t *testing.T) {
			l := newLimited(t)
			l.fill(l.log, 10)
			l.log.Roll()
			l.run(l.p)
			hold(l, true)
			l.fill(l.log, 10)
			l.log.Roll()
			page, err := l.mem.List(t.Context(), l.dir.Prefix(), "", 0)
			l.must(err)
			for _, o := range page.Objects {
				if strings.Contains(o.Key, "/manifest/") {
					l.must(l.mem.Delete(t.Context(), o.Key))
				}
			}
			l.boot()
			l.run(l.p)
			l.wantCold(l.log, 30)
		})
	}
}

// When the copy is disabled, the records that tail objects have already go into a segment, and no
// later one. Otherwise the broker could never delete these tail objects, or any that follow them.
func TestDisabledCopyCoversItsTail(t *testing.T) {
	l := newLimited(t)
	l.fill(l.log, 10)
	l.seconds(1)
	l.wantEnds(0, 30)
	want := l.log.Bytes(0, 30)
	l.log.CopyDisabled = true
	l.fill(l.log, 10)
	l.seconds(3)
	l.wantEnds(30, 30)
	if !bytes.Equal(l.cold(), want) || l.log.SealWanted() {
		t.Errorf("the bucket has %d bytes, want %d; a seal is wanted: %v", len(l.cold()), len(want), l.log.SealWanted())
	}
}

// Tiering is switched off, and on again with a disabled copy. The new archive does not know what
// the tail has, but must cover it all the same.
func TestNewArchiveWithDisabledCopyCoversTheOldTail(t *testing.T) {
	l := newLimited(t)
	l.fill(l.log, 10)
	l.seconds(1)
	l.log.CopyDisabled, l.p = true, l.partition(l.log)
	l.fill(l.log, 10)
	l.seconds(40)
	if end, _ := l.log.Archived(); end != 30 {
		t.Errorf("segments end at %d", end)
	}
}

// The records of a delayed segment are in the tail at once. If more arrive than the tail can carry,
// the delay ends, so that the bucket does not fall behind.
func TestDelayedSegmentsReachTheBucketInTheTail(t *testing.T) {
	l := newLimited(t)
	l.log.Delayed = true
	l.fill(l.log, 10)
	l.log.Roll()
	l.seconds(1)
	l.wantEnds(0, 30)
	l.fill(l.log, 1000)
	l.seconds(2)
	l.wantEnds(3030, 3030)
}

// Partitions that have more than the limit allows share it evenly, and the sum stays at the limit.
// Without the limit the rest goes at once.
func TestUploadsShareTheLimit(t *testing.T) {
	const partitions, rate, seconds, objectBytes = 3, 4 << 10, 60, 8 << 10
	l := newLimited(t)
	l.limits.BytesPerSecond = rate
	limiter := l.limiter()
	var set archive.Set
	for n := range int32(partitions) {
		log := archivetest.New(5)
		l.fill(log, 1000)
		log.Roll()
		set.Add(archive.HostedPartition{Source: log, Archive: l.partition(log, func(c *archive.Config) { c.Dir.ID.Partition, c.Limiter = n, limiter })})
	}
	for range 5 * seconds {
		l.clock = l.clock.Add(time.Second / 5)
		l.must(set.RunWith(t.Context(), 1))
	}
	var sum int64
	for _, p := range set.List() {
		sum += p.Archive.Bytes()
		if off := p.Archive.Bytes() - rate*seconds/partitions; max(off, -off) > 2*objectBytes {
			t.Errorf("%s has uploaded %d bytes more than its share", p.Archive.Dir().ID, off)
		}
	}
	if off := sum - rate*seconds; max(off, -off) > rate+objectBytes {
		t.Errorf("%d bytes in %d s at a limit of %d", sum, seconds, rate)
	}
	l.limits.BytesPerSecond = 0
	l.must(set.RunWith(t.Context(), 2))
	for _, p := range set.List() {
		if _, end, _ := p.Archive.Manifest(); end != 3000 {
			t.Errorf("without a limit %s ends at %d", p.Archive.Dir().ID, end)
		}
	}
}
