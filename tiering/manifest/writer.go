package manifest

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// The fence between writers of one partition's manifests.
//
// An object store can refuse to create an object that exists, but it has no locks, and a writer may
// pause for any time between two requests. Each manifest gets the next number, and only one of two
// competing writers can create that number. But deleting old manifests frees their numbers again:
//
//	writer A, epoch 5          bucket                              writer B, epoch 6
//	  │ has read 42            41 42
//	  │ pauses                 41 42 43 … 80                        ◄── writes 43 to 80
//	  ⋮                        48 … 80  boundary-48                 ◄── deletes the manifests below 48
//	  ├─ creates 43 ──►        43  48 … 80  boundary-48
//	  └─ 42 is gone, and there are numbers above 43: 43 does not count
//
// So manifest n counts (is valid) only if, after it was created, n-1 still exists and nothing above
// n exists. Writer.counts checks this.

// WriterConfig configures a Writer.
type WriterConfig struct {
	Store objstore.Store
	Dir   Dir
	// Epoch is the caller's leader epoch.
	Epoch record.LeaderEpoch
	// Name is unique to this writer among all processes and terms. Each write adds a count to it.
	Name string
	// Keep is how many manifests are kept for readers that are behind. 0 means 32.
	Keep uint64
	// Overwrite is a planted fault: manifests overwrite others of the same number.
	Overwrite bool
}

const defaultKeep = 32

// Writer is the only writer of a partition's manifests in one leader epoch. It is not safe for
// concurrent use.
type Writer struct {
	cfg   WriterConfig
	cur   *Manifest // the newest manifest that counts; Number is 0 if there is none
	count int
	// pending is a manifest that was sent and may or may not be in the bucket. The Writer writes
	// nothing else until it knows. It retries only with the same bytes, because a reader may have
	// read them.
	pending     *Manifest
	pendingBody []byte
	lowest      uint64 // lowest manifest that may still exist
	// collectFrom is the number before which Collect does nothing, after the bucket refused a delete.
	collectFrom uint64
}

// OpenWriter reads the newest manifest. The error is ErrFenced if that has a newer epoch.
func OpenWriter(ctx context.Context, cfg WriterConfig) (*Writer, error) {
	if cfg.Keep == 0 {
		cfg.Keep = defaultKeep
	}
	w := &Writer{cfg: cfg}
	if err := w.reload(ctx); err != nil {
		return nil, err
	}
	return w, nil
}

// Current returns the newest manifest that counts; do not change it. Before the first one it is
// empty and has number 0.
func (w *Writer) Current() *Manifest { return w.cur }

// Pending reports whether the outcome of the last write is still unknown.
func (w *Writer) Pending() bool { return w.pending != nil }

// NextName returns a unique writer name for an object's key.
func (w *Writer) NextName() string {
	w.count++
	return fmt.Sprintf("%s.%d", w.cfg.Name, w.count)
}

// reload reads the newest manifest. A newer epoch in it means that this writer's leadership is
// over.
func (w *Writer) reload(ctx context.Context) error {
	r := NewReader(w.cfg.Store, w.cfg.Dir)
	err := r.Load(ctx)
	// The partition has no manifest yet. An empty one with number 0 takes its place; the first write
	// gets number 1.
	if errors.Is(err, objstore.ErrNotFound) {
		w.cur = &Manifest{Header: w.cfg.Dir.Layout.Header(), Topic: w.cfg.Dir.Topic, Partition: w.cfg.Dir.ID, MaxProducerID: -1}
		return nil
	}
	if err != nil {
		return fmt.Errorf("open manifest of %s: %w", w.cfg.Dir.ID, err)
	}
	m := r.Current()
	if m.Epoch > w.cfg.Epoch {
		return fmt.Errorf("%w: manifest %d of %s-%d has epoch %d, this leader %d",
			ErrFenced, m.Number, w.cfg.Dir.Topic, w.cfg.Dir.ID.Partition, m.Epoch, w.cfg.Epoch)
	}
	w.cur, w.lowest = m, r.lowest
	return nil
}

// Write stores next as the current manifest. next must derive from Current().Clone(). After an
// error, the caller must act as follows:
//   - ErrConflict: redo the change on the new Current.
//   - ErrFenced: stop writing.
//   - objstore.ErrUnavailable: the manifest may have been written. Call Settle or Write later.
func (w *Writer) Write(ctx context.Context, next *Manifest, nowMs int64) error {
	// next was made from the manifest before the pending one. If the pending one counts, next does not
	// follow it. Create would also detect this, because the number is taken.
	if w.pending != nil {
		if err := w.Settle(ctx); err != nil {
			return err
		}
		return fmt.Errorf("%w: an earlier write was confirmed", ErrConflict)
	}
	next.Header, next.Number, next.Epoch = w.cfg.Dir.Layout.Header(), w.cur.Number+1, w.cfg.Epoch
	next.Writer, next.Created = w.NextName(), nowMs
	w.pending, w.pendingBody = next, next.AppendTo(nil)
	return w.Settle(ctx)
}

// Settle resolves a write whose outcome is unknown by sending the same bytes again. It returns nil
// if the write counts or if no write is pending.
func (w *Writer) Settle(ctx context.Context) error {
	if w.pending == nil {
		return nil
	}
	n := w.pending.Number
	create := Create
	if w.cfg.Overwrite {
		create = overwrite
	}
	found, err := create(ctx, w.cfg.Store, w.cfg.Dir.Manifest(n), w.pendingBody)
	if err != nil {
		return fmt.Errorf("write manifest %d of %s: %w", n, w.cfg.Dir.ID, err)
	}
	// Create does not report our own bytes from an earlier attempt as found, so this is another
	// writer's manifest.
	if found {
		return w.passed(ctx, fmt.Sprintf("manifest %d of %s was written by another", n, w.cfg.Dir.ID))
	}
	// This writer created the number, but it may have been free only because it was deleted. If the
	// store does not answer the check, the write stays pending and the next call repeats it.
	if err := w.counts(ctx, n); err != nil {
		return err
	}
	w.cur, w.pending, w.pendingBody = w.pending, nil, nil
	return nil
}

func overwrite(ctx context.Context, store objstore.Store, key string, body []byte) (found bool, err error) {
	return false, store.Put(ctx, key, body)
}

// Check confirms that the current manifest is still the newest. Call it before deleting objects
// that the manifest lists as retired.
func (w *Writer) Check(ctx context.Context) error {
	if w.cur.Number == 0 {
		return nil
	}
	// A manifest that this writer did not delete is missing, so a later writer deleted it.
	if _, err := w.cfg.Store.Head(ctx, w.cfg.Dir.Manifest(w.cur.Number)); err != nil {
		return w.gone(ctx, err, w.cur.Number)
	}
	return w.nothingAbove(ctx, w.cur.Number)
}

// counts applies the fence to number n, which this writer has just created or found to be its own:
// n-1 still exists, and nothing above n does.
func (w *Writer) counts(ctx context.Context, n uint64) error {
	if n > 1 {
		if _, err := w.cfg.Store.Head(ctx, w.cfg.Dir.Manifest(n-1)); err != nil {
			return w.gone(ctx, err, n-1)
		}
	}
	return w.nothingAbove(ctx, n)
}

// gone handles an error from looking for manifest n. If n does not exist, it was deleted by a later
// writer.
func (w *Writer) gone(ctx context.Context, err error, n uint64) error {
	if errors.Is(err, objstore.ErrNotFound) {
		return w.passed(ctx, fmt.Sprintf("manifest %d of %s is gone", n, w.cfg.Dir.ID))
	}
	return fmt.Errorf("check manifest %d of %s: %w", n, w.cfg.Dir.ID, err)
}

// passed handles the case that another writer wrote later manifests, so that this writer's newest
// one does not count. It reloads the newest manifest and returns ErrFenced if that has a newer
// epoch. Otherwise the other writer is a former leader that has not noticed its replacement yet,
// and passed returns ErrConflict.
func (w *Writer) passed(ctx context.Context, what string) error {
	// The write does not count. Sending it again later could create a number that others have deleted.
	w.pending, w.pendingBody = nil, nil
	if err := w.reload(ctx); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return fmt.Errorf("%w: %s", ErrConflict, what)
}

// nothingAbove checks that there is neither a manifest nor a boundary above n. One list shows both,
// since boundaries sort after all numbers.
func (w *Writer) nothingAbove(ctx context.Context, n uint64) error {
	dir := w.cfg.Dir
	page, err := w.cfg.Store.List(ctx, dir.ManifestPrefix(), dir.Manifest(n), 0)
	if err != nil {
		return fmt.Errorf("check manifest %d of %s: %w", n, dir.ID, err)
	}
	for _, o := range page.Objects {
		// A boundary below n is from a deletion of older manifests, and says nothing about n.
		if b, ok := parseBoundary(o.Key); ok && b < n {
			continue
		}
		return w.passed(ctx, fmt.Sprintf("%s stands above manifest %d", o.Key, n))
	}
	return nil
}

// ReadBack reads the current manifest from the bucket, as any reader does, and compares it with
// what was written.
func (w *Writer) ReadBack(ctx context.Context) error {
	n := w.cur.Number
	got, err := w.cfg.Store.Get(ctx, w.cfg.Dir.Manifest(n), 0, -1)
	if err != nil {
		return w.gone(ctx, err, n)
	}
	if _, err := Decode(got); err != nil {
		return fmt.Errorf("read back manifest %d of %s: %w", n, w.cfg.Dir.ID, err)
	}
	// A manifest never changes. Different bytes mean that a writer ignored the fence, so stop.
	if !bytes.Equal(got, w.cur.AppendTo(nil)) {
		return fmt.Errorf("%w: manifest %d of %s holds other bytes than were written", ErrFenced, n, w.cfg.Dir.ID)
	}
	return nil
}

// Collect deletes manifests that no reader needs. The order keeps the fence intact at every moment,
// also after a crash: first raise the boundary, then delete the manifests below it, the lowest
// first. A paused writer can then create a deleted number n, but n-1 was deleted before n, and the
// boundary is above it.
//
// If the bucket refuses deletes, no number is freed and the fence needs no boundary. Each attempt
// would leave one more, so the next attempt waits until there are twice as many manifests.
func (w *Writer) Collect(ctx context.Context) error {
	if w.cur.Number < w.collectFrom {
		return nil
	}
	if err := w.collect(ctx); !errors.Is(err, objstore.ErrDeleteRefused) {
		return err
	}
	w.collectFrom = 2 * w.cur.Number
	return nil
}

func (w *Writer) collect(ctx context.Context) error {
	// Wait until there are 2*Keep manifests, so that this runs once in Keep writes.
	if w.cur.Number <= w.cfg.Keep || w.cur.Number-w.cfg.Keep < w.lowest+w.cfg.Keep {
		return nil
	}
	// Only the writer of the newest manifest may delete older ones.
	if err := w.Check(ctx); err != nil {
		return err
	}
	bound := w.cur.Number - w.cfg.Keep
	store, dir := w.cfg.Store, w.cfg.Dir
	// From here on, no manifest below the boundary counts, even if it is created after the deletion.
	// The newest manifest, which Collect never deletes, also fences such a write. The boundary is a
	// second safeguard.
	if err := store.Put(ctx, dir.Boundary(bound), AppendBoundary(nil, dir.Layout.Header(), bound)); err != nil {
		return fmt.Errorf("raise boundary of %s to %d: %w", dir.ID, bound, err)
	}
	old, err := Numbers(ctx, store, dir.ManifestPrefix(), 0)
	if err != nil {
		return err
	}
	// Numbers are sorted. The lowest goes first, so that below a missing number everything is missing.
	for _, n := range old {
		if n >= bound {
			break
		}
		if err := store.Delete(ctx, dir.Manifest(n)); err != nil {
			return fmt.Errorf("delete manifest %d of %s: %w", n, dir.ID, err)
		}
	}
	// The new boundary replaces the older ones.
	page, err := store.List(ctx, dir.ManifestPrefix()+boundaryWord, "", 0)
	if err != nil {
		return fmt.Errorf("list boundaries of %s: %w", dir.ID, err)
	}
	for _, o := range page.Objects {
		if b, ok := parseBoundary(o.Key); ok && b < bound {
			if err := store.Delete(ctx, o.Key); err != nil {
				return fmt.Errorf("delete boundary %d of %s: %w", b, dir.ID, err)
			}
		}
	}
	w.lowest = bound
	return nil
}
