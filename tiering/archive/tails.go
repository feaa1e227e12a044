package archive

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The tail: the newest committed batches of all partitions that this broker leads, once a second.
//
// A log reaches the bucket in two ways. Sealed segments are uploaded by archive.Partition
// (partition.go) and named by a manifest. What is newer is copied into tail objects, so that the
// bucket is only about a second behind the log:
//
//	log on the broker   ├──── sealed segments ────┼──── active segment ────┤ high watermark
//	segment objects     ├─────────────────────────┤ end of the manifest
//	tail objects                        ├──44──┼──45──┼──46──┼──47──┤ BucketEnd
//	                                    covered ▲      ▲ still needed
//
// A restore reads the segments of the newest manifest, and then the tail batches that follow
// without a gap. A tail object that is covered by segments for all its partitions is deleted
// (tails_trim.go).
//
// A round builds as many objects as the waiting records need (tails_round.go). They are uploaded
// concurrently, also next to those of earlier rounds, so the store answers in any order. An object
// is confirmed only when the store has all objects before it:
//
//	number      44   45   46   47   48
//	stored       ■    ■    ·    ■    ·
//	        confirmed ▲    └─ pending ─┘
//
// After a crash here, readers end the series at 45, too (manifest.ListTails).
//
// An object has an extent for each partition with news: its marks, such as high watermark and log
// start, and its new batches, if there are any (manifest.Extent).
//
// One series of numbered objects belongs to one start of one broker. So each object has one writer,
// and readers can rely on its bytes.

// HostedPartition is a partition that this broker hosts and may lead.
type HostedPartition struct {
	Source  Source
	Archive *Partition
}

// TailsConfig of a broker's tail writer.
type TailsConfig struct {
	Store  objstore.Store
	Layout manifest.Layout
	// Series is that of this start of this broker, claimed with manifest.ClaimSeries.
	Series manifest.Series
	// Partitions returns the tiered partitions that this broker hosts, sorted by id.
	Partitions func() []HostedPartition
	// Untiered reports that no broker archives a partition: its topic was deleted, or tiering was
	// switched off. Nil: all partitions are archived.
	Untiered func(record.PartitionID) bool
	// ObjectBytesMax bounds the data in one object, which its last batch may exceed. 0 is 8 MiB.
	ObjectBytesMax int
	// FlightBytesMax bounds the memory of uploads: no object is built while those that the store lacks
	// have this size. 0 is eight objects.
	FlightBytesMax int
	// HeartbeatEvery is the longest pause between two objects, also without news. 0 is 10 s.
	HeartbeatEvery time.Duration
	// Grace is how long a covered tail object is kept, by the store's clock. 0 is one minute: a read
	// replica reads the object within seconds, or reads the segment instead.
	Grace time.Duration
	// TrimEvery is the pause between checks for covered objects. 0 is 15 s.
	TrimEvery time.Duration
	// Limiter can pause or slow the upload of batches; nil never does.
	Limiter *Limiter
	Now     func() time.Time
	Faults  Faults
}

const (
	defaultTailBytes      = 8 << 20
	defaultFlightObjects  = 8
	defaultHeartbeatEvery = 10 * time.Second
	defaultTailGrace      = time.Minute
	defaultTrimEvery      = 15 * time.Second
)

// Tails writes the tail objects of one broker. Round has one caller at a time, and so has Trim.
// They may run next to each other, to any number of Sends, and to the getters.
type Tails struct {
	cfg     TailsConfig
	builder tailBuilder // belongs to Round
	// trim and trimmed belong to Trim.
	trim    *seriesTrim
	trimmed time.Time

	mu sync.Mutex // guards what follows; it is never held during a call to the store or a Source
	// The store has all objects up to confirmed. pending are the later ones, in order.
	confirmed uint64
	pending   []*TailUpload
	// untrimmed are the confirmed objects that Trim has not seen yet.
	untrimmed []*TailUpload
	// forgotten are the partitions that the next Round has to begin again.
	forgotten []record.PartitionID
	ends      map[record.PartitionID]record.Offset // exclusive; confirmed by the bucket
	// starts are the log starts that the bucket has stored.
	starts  map[record.PartitionID]record.Offset
	written time.Time
}

// TailUpload is a tail object on its way to the store. Its number and its bytes never change.
type TailUpload struct {
	number  uint64
	bytes   int
	extents []manifest.Extent

	// Tails.mu guards the remaining fields.
	body    []byte // nil once the store has it
	sending bool   // a Send was started, and has not ended
	err     error  // of the last Send
	// forgotten are the partitions whose extents confirm nothing.
	forgotten []record.PartitionID
}

// NewTails returns the writer of a series that has no objects yet.
func NewTails(cfg TailsConfig) *Tails {
	if cfg.ObjectBytesMax == 0 {
		cfg.ObjectBytesMax = defaultTailBytes
	}
	if cfg.FlightBytesMax == 0 {
		cfg.FlightBytesMax = defaultFlightObjects * cfg.ObjectBytesMax
	}
	if cfg.HeartbeatEvery == 0 {
		cfg.HeartbeatEvery = defaultHeartbeatEvery
	}
	if cfg.Grace == 0 {
		cfg.Grace = defaultTailGrace
	}
	if cfg.TrimEvery == 0 {
		cfg.TrimEvery = defaultTrimEvery
	}
	return &Tails{
		cfg: cfg, builder: tailBuilder{cfg: cfg, sent: map[record.PartitionID]sentMarks{}, unsealed: map[record.PartitionID]int64{},
			large: map[record.PartitionID]bool{}},
		ends: map[record.PartitionID]record.Offset{}, starts: map[record.PartitionID]record.Offset{},
		trim: newSeriesTrim(cfg.Store, cfg.Layout, cfg.Series, cfg.Grace), trimmed: cfg.Now(),
	}
}

// BucketEnd returns the exclusive end of what the bucket is known to hold of a partition: the
// manifest's segments, and the tail objects that follow them without a gap. It is 0 if this is not
// known.
func (t *Tails) BucketEnd(id record.PartitionID) record.Offset {
	end, _ := t.Confirmed(id)
	return end
}

// Confirmed is BucketEnd, and false if this broker has stored nothing of the partition since it
// started.
func (t *Tails) Confirmed(id record.PartitionID) (record.Offset, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	end, ok := t.ends[id]
	return end, ok
}

// Written returns when the newest object was confirmed, by TailsConfig.Now; zero before the first.
func (t *Tails) Written() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.written
}

// BucketStart returns the log start that the bucket has stored. Records below it stay deleted after
// a restore.
func (t *Tails) BucketStart(id record.PartitionID) record.Offset {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.starts[id]
}

// Progress reports whether all objects up to a number are confirmed. The error is that of one that
// is not, and whose upload has failed. retrying is true if another Send of that one has started.
func (t *Tails) Progress(last uint64) (confirmed, retrying bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.pending {
		if u.number <= last && u.err != nil {
			return false, u.sending, u.err
		}
	}
	return t.confirmed >= last, false, nil
}

// Send uploads an object that Round has started. After an error, the next Round starts it again.
func (t *Tails) Send(ctx context.Context, u *TailUpload) (err error) {
	key := t.cfg.Layout.Tail(t.cfg.Series, u.number)
	if t.cfg.Faults.ReuseTailSeries {
		err = t.cfg.Store.Put(ctx, key, u.body)
	} else {
		// A late twin of this request revives nothing. Readers skip the numbers that were deleted
		// (manifest.TailsFrom), and the trim deletes all that it finds below them.
		err = manifest.PutNew(objstore.HedgeWrites(ctx), t.cfg.Store, key, u.body)
	}
	now := t.cfg.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if u.sending, u.err = false, err; err != nil {
		return err
	}
	u.body = nil
	if t.cfg.Faults.ConfirmOutOfOrder {
		t.publish(u)
	}
	// This object may have been the last gap before several stored ones. A crash from here on loses
	// only state in memory: the next start claims a new series, and begins at the manifests' ends.
	for len(t.pending) > 0 && t.pending[0].body == nil {
		first := t.pending[0]
		t.publish(first)
		t.confirmed, t.written = first.number, now
		t.pending, t.untrimmed = slices.Delete(t.pending, 0, 1), append(t.untrimmed, first)
	}
	return nil
}

// publish makes the getters return the ends in an object. Table commits and cuts rely on them. The
// caller holds mu.
func (t *Tails) publish(u *TailUpload) {
	for i := range u.extents {
		if x := &u.extents[i]; !slices.Contains(u.forgotten, x.Partition) {
			// The manifest may have passed the tail.
			t.ends[x.Partition], t.starts[x.Partition] = max(x.Next, x.Archived), x.LogStart
		}
	}
}

// RunOnce is a Round, its Sends and a Trim, one after the other, for a caller with one goroutine.
func (t *Tails) RunOnce(ctx context.Context) error {
	var failed error
	_, unread := t.Round(ctx, false, func(u *TailUpload) { failed = cmp.Or(failed, t.Send(ctx, u)) })
	if failed == nil {
		failed = t.Trim(ctx)
	}
	return errors.Join(unread, failed)
}

// Trim retires the objects that segments cover, every TrimEvery: it lists them in the bucket, and
// deletes them after the grace period. It also seals the partitions that keep too many objects
// alive. Call it about once a second.
func (t *Tails) Trim(ctx context.Context) error {
	// Take the objects before asking which partitions are tiered. An object from after that answer may
	// belong to a partition that is tiered again, and must not count as covered.
	t.mu.Lock()
	stored, newest := t.untrimmed, t.confirmed
	t.untrimmed = nil
	t.mu.Unlock()
	for _, u := range stored {
		t.trim.add(u.number, u.bytes, u.extents)
	}
	now := t.cfg.Now()
	if now.Sub(t.trimmed).Abs() < t.cfg.TrimEvery {
		// Deletes go on in parts, so that they hold up no seal.
		return t.trim.deleteExpired(ctx)
	}
	t.trimmed = now
	err := t.trim.runOnce(ctx, t.archivedEnd, newest+1, false) // false: the series is in use, so its newest object stays
	if errors.Is(err, manifest.ErrFenced) {
		// The controller found this broker dead and trims its series, too. Both retire only covered
		// objects, so continue from what the controller wrote.
		err = t.trim.follow(ctx)
	}
	t.sealOld(newest)
	t.forgetUntiered()
	return err
}

// forgetUntiered forgets all partitions that no broker archives. The trim asks only about those
// with records that no segment covers.
func (t *Tails) forgetUntiered() {
	t.mu.Lock()
	ids := slices.SortedFunc(maps.Keys(t.ends), record.PartitionID.Compare)
	t.mu.Unlock()
	for _, id := range ids {
		if _, hosted := t.hosted(id); !hosted && t.cfg.Untiered != nil && t.cfg.Untiered(id) {
			t.forget(id)
		}
	}
}

// archivedEnd returns the offset below which a partition needs no tail objects. If no broker
// archives the partition, it needs none. The result is false if another broker leads: then the trim
// reads the manifest from the bucket.
func (t *Tails) archivedEnd(id record.PartitionID) (record.Offset, bool) {
	if p, ok := t.hosted(id); ok {
		return p.Archive.tailsFrom()
	}
	end, untiered := untieredEnd(t.cfg.Untiered, id)
	if untiered {
		t.forget(id)
	}
	return end, untiered
}

func (t *Tails) hosted(id record.PartitionID) (HostedPartition, bool) {
	list := t.cfg.Partitions()
	if i, ok := slices.BinarySearchFunc(list, id, compareHosted); ok {
		return list[i], true
	}
	return HostedPartition{}, false
}

// forget drops the state of a partition that no broker archives. Its tail objects are about to be
// deleted. If the partition is archived again, its tail has to start at the manifest's end.
func (t *Tails) forget(id record.PartitionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.ends, id)
	delete(t.starts, id)
	// Objects in flight continue a tail that is about to be deleted, so they must not set new ends.
	t.forgotten = append(t.forgotten, id)
	for _, u := range t.pending {
		u.forgotten = append(u.forgotten, id)
	}
}
