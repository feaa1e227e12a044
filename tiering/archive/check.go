package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Checks of a partition's objects by a process that does not lead the partition. They only read;
// DeleteOrphan is a separate step.
//
// The leader uploads, retires and deletes objects meanwhile. So an object that fails a check is
// only a suspect. It becomes a defect if these hold afterwards, in this order:
//
//  1. The topic has no mark of deletion. The mark is written before the first object of a topic is
//     deleted, and is deleted after its last manifest.
//  2. The newest manifest still needs the object. A key that a manifest has dropped never returns,
//     so the object was needed when it failed the check.

// Defect is an object that a partition needs and that cannot be used.
type Defect struct {
	Key string
	// Missing is true if the object does not exist, and false if its bytes are wrong.
	Missing bool
	// The object has the offsets [Base, Next). Both are 0 for a manifest.
	Base, Next record.Offset
	Err        error
}

// CheckConfig says how thoroughly Check works.
type CheckConfig struct {
	// ReadAll reads every segment and index and compares their checksums. Without it, Check reads
	// manifests and pages, and compares the sizes of segments.
	ReadAll bool
	// OrphanGrace is how old an object must be to count as an orphan. 0 looks for no orphans.
	OrphanGrace time.Duration
}

// CheckReport is what Check found.
type CheckReport struct {
	// Objects is how many objects were checked.
	Objects int
	// End is the offset after those that the manifest covers or has deleted, 0 without a manifest.
	End     record.Offset
	Defects []Defect
	// Orphans are in the partition's folder of this incarnation or an earlier one. They are not known
	// if there are defects. Of very many, Check finds the first windowKeys.
	Orphans []objstore.Info
	// written is when the newest manifest was made, by the store's clock.
	written time.Time
}

// DeleteOrphan deletes one of the report's orphans if no manifest can ever name it, and reports
// whether it did. dir is the partition that was checked.
//
// The leader's Scrub knows that none of its manifests is under way. Another process does not: a
// leader may repeat the request for manifest N+1 for days. So DeleteOrphan needs proof from the
// bucket, a manifest that was made OrphanGrace after the object. That manifest took or passed the
// number of the one that was to name the object. The proof also fails if a newer manifest, which
// named the object, was lost.
//
// Objects of earlier incarnations stay: their manifests may name them, and replicas may read them.
func (r *CheckReport) DeleteOrphan(ctx context.Context, store objstore.Store, dir manifest.Dir, o objstore.Info) (bool, error) {
	if !strings.HasPrefix(o.Key, dir.Prefix()) || r.written.Sub(o.LastModified) < OrphanGrace {
		return false, nil
	}
	// As in Scrub: nothing of an incarnation is deleted once a restore has begun to continue it.
	if err := manifest.CheckRoot(ctx, store, dir.Layout); err != nil {
		return false, err
	}
	if err := store.Delete(ctx, o.Key); err != nil {
		return false, fmt.Errorf("delete orphan: %w", err)
	}
	return true, nil
}

// checkRaces limits how often Check looks for orphans while manifests are deleted under it.
const checkRaces = 4

// Check verifies all objects that the newest manifest of a partition names, also those in pages and
// in earlier incarnations. Like Scrub, it holds a bounded number of keys in memory.
func Check(ctx context.Context, store objstore.Store, dir manifest.Dir, cfg CheckConfig) (CheckReport, error) {
	c := checker{store: store, dir: dir, readAll: cfg.ReadAll, folders: map[string]objstore.Page{}}
	now, err := store.Now(ctx)
	if err != nil {
		return CheckReport{}, err
	}
	m, err := c.newest(ctx)
	if err == nil && m != nil {
		c.report.End, c.report.written = max(m.End, m.LogStart), time.UnixMilli(m.Created)
		err = c.walk(ctx, m, 0, m.End, c.suspect, func(e *manifest.Entry) error {
			// A list costs one request for a thousand objects.
			if err := c.list(ctx, e.Key); err != nil {
				return err
			}
			return c.entry(ctx, e)
		})
	}
	if err == nil {
		err = c.confirm(ctx)
	}
	if err == nil && m != nil && cfg.OrphanGrace > 0 && len(c.report.Defects) == 0 {
		err = c.orphans(ctx, now, cfg.OrphanGrace)
	}
	return c.report, err
}

// CheckOffset reads and verifies the objects that hold one offset of a partition. start is the
// first offset that the partition still has in the bucket: above every offset if its topic was
// deleted, and 0 if it has no manifest. The defect is nil if the objects are sound or there are
// none.
func CheckOffset(ctx context.Context, store objstore.Store, dir manifest.Dir, o record.Offset) (start record.Offset, _ *Defect, _ error) {
	c := checker{store: store, dir: dir, readAll: true}
	m, err := c.newest(ctx)
	if err == nil && m != nil {
		err = c.walk(ctx, m, o, o+1, c.suspect, func(e *manifest.Entry) error { return c.entry(ctx, e) })
	}
	if err == nil {
		err = c.confirm(ctx)
	}
	if err != nil {
		return 0, nil, err
	}
	if len(c.report.Defects) > 0 {
		return 0, &c.report.Defects[0], nil
	}
	if deleted, err := MarkedDeleted(ctx, store, dir.Layout, dir.Topic, dir.ID.Topic); err != nil || deleted {
		return forGood, nil, err
	}
	// The log start may have moved during the check.
	if m, err = c.newest(ctx); err != nil || m == nil {
		return 0, nil, err
	}
	return m.LogStart, nil, nil
}

// MarkedDeleted reports whether a topic was deleted and its objects wait for a Reaper.
func MarkedDeleted(ctx context.Context, store objstore.Store, l manifest.Layout, topic string, id record.TopicID) (bool, error) {
	_, err := store.Head(ctx, l.DeletedPrefix()+manifest.TopicFolder(topic, id))
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// checker is one check of one partition.
type checker struct {
	store   objstore.Store
	dir     manifest.Dir
	readAll bool
	folders map[string]objstore.Page // the page that was listed last, by folder
	report  CheckReport              // its defects are suspects until confirm
}

// list continues the list of a key's folder up to the page with that key. Keys sort by offset, so a
// walk lists each page once.
func (c *checker) list(ctx context.Context, key string) (err error) {
	folder := path.Dir(key)
	for {
		page, begun := c.folders[folder]
		after := ""
		if n := len(page.Objects); n > 0 {
			after = page.Objects[n-1].Key
		}
		if begun && (!page.More || after == "" || after >= key) {
			return nil
		}
		if c.folders[folder], err = c.store.List(ctx, folder+"/", after, min(windowKeys, listKeys)); err != nil {
			return fmt.Errorf("list %s/: %w", folder, err)
		}
	}
}

// newest returns the newest manifest. It is nil if there is none, or if it is damaged, which is a
// defect.
func (c *checker) newest(ctx context.Context) (*manifest.Manifest, error) {
	r := manifest.NewReader(c.store, c.dir)
	err := r.Load(ctx)
	if !errors.Is(err, manifest.ErrCorrupt) {
		if errors.Is(err, objstore.ErrNotFound) {
			err = nil
		}
		return r.Current(), err
	}
	n, listErr := manifest.Newest(ctx, c.store, c.dir.ManifestPrefix(), 0)
	c.report.Defects = []Defect{{Key: c.dir.Manifest(n), Err: err}}
	return nil, listErr
}

// walk calls visit for each entry with readable offsets in [from, to), oldest first. It calls
// visitPage with the result of reading each page on the way.
func (c *checker) walk(ctx context.Context, m *manifest.Manifest, from, to record.Offset,
	visitPage func(Defect) error, visit func(*manifest.Entry) error,
) error {
	from = max(from, m.LogStart)
	visitAll := func(entries []manifest.Entry) error {
		for i := range entries {
			if e := &entries[i]; e.Last >= from && e.Base < to {
				if err := visit(e); err != nil {
					return err
				}
			}
		}
		return nil
	}
	for _, p := range m.Pages {
		if p.Last < from || p.Base >= to {
			continue
		}
		entries, err := manifest.ReadPage(ctx, c.store, p)
		if err := visitPage(Defect{Key: p.Key, Base: p.Base, Next: p.Last + 1, Err: err}); err != nil {
			return err
		}
		if err := visitAll(entries); err != nil {
			return err
		}
	}
	return visitAll(m.Entries)
}

// suspect notes the result of one object's check. It returns errors that say nothing about the
// object, such as a store that does not answer.
func (c *checker) suspect(d Defect) error {
	c.report.Objects++
	d.Missing = errors.Is(d.Err, objstore.ErrNotFound)
	if !d.Missing && !errors.Is(d.Err, manifest.ErrCorrupt) {
		return d.Err
	}
	c.report.Defects = append(c.report.Defects, d)
	return nil
}

// entry checks the segment and the index of an entry.
func (c *checker) entry(ctx context.Context, e *manifest.Entry) error {
	err := c.exists(ctx, e.Key, e.Position+e.Length)
	if err == nil && c.readAll {
		err = readSegment(ctx, c.store, e)
	}
	if err := c.suspect(Defect{Key: e.Key, Base: e.Base, Next: e.Next(), Err: err}); err != nil || e.Index == "" {
		return err
	}
	err = c.exists(ctx, e.Index, 1)
	if err == nil && c.readAll {
		_, err = manifest.ReadIndex(ctx, c.store, e)
	}
	return c.suspect(Defect{Key: e.Index, Base: e.Base, Next: e.Next(), Err: err})
}

// exists checks that an object has at least size bytes. A list may be old, so an object that it
// lacks is requested by its key.
func (c *checker) exists(ctx context.Context, key string, size int64) (err error) {
	var info objstore.Info
	listed := c.folders[path.Dir(key)].Objects
	if i, ok := slices.BinarySearchFunc(listed, key, func(o objstore.Info, k string) int { return strings.Compare(o.Key, k) }); ok {
		info = listed[i]
	} else if info, err = c.store.Head(ctx, key); err != nil {
		return err
	}
	if info.Size < size {
		return fmt.Errorf("%w: it has %d bytes, want at least %d", manifest.ErrCorrupt, info.Size, size)
	}
	return nil
}

// checkReadBytes is the size of one request of readSegment.
const checkReadBytes = 8 << 20

// readSegment compares the bytes of an entry with its checksum, and the header of a segment object
// with the checksum at the header's end.
func readSegment(ctx context.Context, store objstore.Store, e *manifest.Entry) error {
	at, end, sum := e.Position, e.Position+e.Length, uint32(0)
	header := int64(0) // bytes of the next request that come before the batches
	if e.Kind == manifest.KindSegment && e.Position > 4 {
		at, header = 0, e.Position
	}
	for at < end {
		n := min(end-at, header+checkReadBytes)
		p, err := store.Get(ctx, e.Key, at, n)
		if err != nil {
			return err
		}
		if int64(len(p)) != n {
			return fmt.Errorf("%w: it ends after %d bytes, want %d", manifest.ErrCorrupt, at+int64(len(p)), end)
		}
		if header > 0 && manifest.CRC(p[:header-4]) != binary.BigEndian.Uint32(p[header-4:]) {
			return fmt.Errorf("%w: its header does not match its checksum", manifest.ErrCorrupt)
		}
		sum = record.JoinSums(sum, manifest.CRC(p[header:]), n-header)
		at, header = at+n, 0
	}
	if sum != e.CRC {
		return fmt.Errorf("%w: CRC-32C of its batches is %08x, the manifest says %08x", manifest.ErrCorrupt, sum, e.CRC)
	}
	return nil
}

// confirm drops the suspects that the partition no longer needs.
func (c *checker) confirm(ctx context.Context) error {
	suspects := c.report.Defects
	if len(suspects) == 0 {
		return nil
	}
	c.report.Defects = nil
	if deleted, err := MarkedDeleted(ctx, c.store, c.dir.Layout, c.dir.Topic, c.dir.ID.Topic); err != nil || deleted {
		return err
	}
	m, err := c.newest(ctx)
	if err != nil || m == nil {
		return err
	}
	needed := map[string]bool{} // looked up by key only
	page := func(d Defect) error {
		needed[d.Key] = true
		if errors.Is(d.Err, objstore.ErrNotFound) || errors.Is(d.Err, manifest.ErrCorrupt) {
			return nil
		}
		return d.Err
	}
	// Suspects are in the order of their offsets.
	err = c.walk(ctx, m, suspects[0].Base, suspects[len(suspects)-1].Next, page, func(e *manifest.Entry) error {
		needed[e.Key], needed[e.Index] = true, true
		return nil
	})
	c.report.Defects = slices.DeleteFunc(suspects, func(d Defect) bool { return !needed[d.Key] })
	return err
}

// orphans finds old objects that no manifest of this incarnation names, by the rule of Scrub.
func (c *checker) orphans(ctx context.Context, now time.Time, grace time.Duration) error {
	var prefixes []string
	for d := c.dir; d.Layout.Incarnation > 0; d.Layout.Incarnation-- {
		prefixes = append(prefixes, d.Prefix())
	}
	var found []objstore.Info
	// As in Scrub, the lists come before the manifests.
	err := eachWindow(ctx, c.store, prefixes, func(w *window) error {
		orphans, err := orphansAmong(ctx, c.store, c.dir, w.objects, now, grace)
		for try := 1; try < checkRaces && errors.Is(err, objstore.ErrNotFound); try++ {
			orphans, err = orphansAmong(ctx, c.store, c.dir, w.objects, now, grace)
		}
		found = append(found, orphans[:min(len(orphans), windowKeys-len(found))]...)
		return err
	})
	// The newest manifest is sound, so an older one is damaged. That stops the leader's Scrub.
	if errors.Is(err, manifest.ErrCorrupt) {
		c.report.Defects = []Defect{{Key: c.dir.ManifestPrefix(), Err: err}}
		return nil
	}
	// A page is gone that is below the log start, or whose topic is being deleted. What it named is not
	// known.
	if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, errNoManifest) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, o := range found {
		// The object may have been retired, deleted and forgotten since the list.
		if _, err := c.store.Head(ctx, o.Key); err == nil {
			c.report.Orphans = append(c.report.Orphans, o)
		} else if !errors.Is(err, objstore.ErrNotFound) {
			return err
		}
	}
	slices.SortFunc(c.report.Orphans, func(a, b objstore.Info) int { return strings.Compare(a.Key, b.Key) })
	return nil
}
