package compact

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"tidewater/internal/cleaner"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

const (
	// markersKeptMin is the least time for which the marker of a commit stays. It proves the commit
	// to a restore, if the broker of another partition of the transaction had long been cut off
	// from the bucket.
	markersKeptMin = 24 * time.Hour
	// defaultObjectBytes: see Config.ObjectBytesMax.
	defaultObjectBytes = 16 << 20
	// runSegmentsMax bounds the segments that one manifest replaces, and so the requests of a step.
	runSegmentsMax = 64
	// droppedMax is how often in a row the archive may drop a change before the pass fails.
	droppedMax = 8
)

// Config configures a Compactor.
type Config struct {
	Store   objstore.Store
	Archive *archive.Partition
	// Log returns the state of the leader's log.
	Log func() cleaner.Tiered
	// DecidedBefore returns the offset below which every transaction has its marker before the end
	// of a producer snapshot.
	DecidedBefore func(snapshot []byte) (record.Offset, error)
	// Trimmed returns the offset below which no replica has a record on its disk, 0 if unknown.
	Trimmed func(context.Context) record.Offset
	// ReadersLag is for how long readers may use a manifest after a newer one was written.
	ReadersLag time.Duration

	// KeysBytesMax limits the memory for the keys of one pass. If they do not fit, the next
	// continues.
	KeysBytesMax int64
	// ObjectBytesMax is the size at which a new object is closed. It is held in memory. 0 is 16
	// MiB.
	ObjectBytesMax int64
	// Salt returns random bytes.
	Salt func() [16]byte
	// Pace blocks for as long as it may take to read or write so many bytes, at least one.
	Pace func(ctx context.Context, bytes int64) error
	Now  func() time.Time

	Counters *Counters
	Fault    Fault
}

// Counters count the work of all partitions of a broker. Passes have gathered keys and are
// complete. Segments were replaced. Read and Written are bytes of batches, and Removed is what the
// replacements have saved.
type Counters struct {
	Passes, Segments, Read, Written, Removed atomic.Int64
}

// Fault switches off rules, so that tests can prove that they detect it. Only the zero value is
// safe for data.
type Fault struct {
	// SkipOld leaves the old values in the segments that an earlier pass has compacted.
	SkipOld bool
	// IgnoreMarkers trusts the leader's last stable offset, although the bucket may lack a marker.
	IgnoreMarkers bool
	// IgnoreDisks removes tombstones although a replica has older values on its disk.
	IgnoreDisks bool
}

// Status says when to call Step again.
type Status int

// The results of Step.
const (
	Idle    Status = iota // nothing is due
	Working               // call again at once
	Waiting               // call again after the archive has run
)

// Compactor compacts one partition. It has one caller.
type Compactor struct {
	cfg        Config
	cleanerRun *cleanerRun // nil between passes
	// joined is the state in which the last search for small segments found none.
	joined struct {
		epoch   record.LeaderEpoch
		cleanTo record.Offset
	}
}

// New returns a Compactor. It reads nothing.
func New(cfg Config) *Compactor {
	if cfg.ObjectBytesMax == 0 {
		cfg.ObjectBytesMax = defaultObjectBytes
	}
	return &Compactor{cfg: cfg}
}

// Abandon ends the current pass and frees its keys. The segments that it has replaced stay
// replaced.
func (c *Compactor) Abandon() { c.cleanerRun = nil }

// InPass reports whether a pass has begun and not ended, so that Abandon would waste work.
func (c *Compactor) InPass() bool { return c.cleanerRun != nil }

// Step does a bounded part of the work that is due, if this broker leads the partition. An error
// ends the current pass.
func (c *Compactor) Step(ctx context.Context) (Status, error) {
	m, epoch, wait := c.cfg.Archive.Rewritable()
	if wait {
		return Waiting, nil
	}
	var err error
	switch p := c.cleanerRun; {
	case m == nil:
		c.cleanerRun = nil
	case p == nil:
		c.cleanerRun, err = c.plan(ctx, m, epoch)
	default:
		var more bool
		if more, err = p.step(ctx, m, epoch); !more && err == nil {
			c.cleanerRun = nil
			return Working, nil // the end of one pass can make the next one due
		}
	}
	if err != nil {
		c.cleanerRun = nil
		d := c.cfg.Archive.Dir()
		return Idle, fmt.Errorf("compact %s-%d in the bucket: %w", d.Topic, d.ID.Partition, explain(err))
	}
	if c.cleanerRun == nil {
		return Idle, nil
	}
	return Working, nil
}

// explain adds the remedy to an error that does not go away by itself.
func explain(err error) error {
	if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, manifest.ErrCorrupt) || errors.Is(err, record.ErrCorrupt) {
		return fmt.Errorf("%w; if this repeats, run 'tidewater bucket check'", err)
	}
	return err
}

// unique returns a number for the keys of new objects.
func (c *Config) unique() uint64 {
	salt := c.Salt()
	return binary.BigEndian.Uint64(salt[:])
}
