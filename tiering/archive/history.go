package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The history of a cluster is what a restore to a past time goes by: a restore point for each cut
// that differs from the one before, and a copy of the metadata that the point names.
//
//	points     ●   ●        ● ● ●   ● ●
//	           ╰ deleted    ╰ stays: it describes the start of the window
//	window                   ├────────────┤ now

// history is the part of a Housekeeper that writes restore points.
type history struct {
	last    *manifest.Point // nil until it was read in this term
	refused time.Time       // when the bucket refused to delete old points; it belongs to CleanUp
}

// expireObjectsMax bounds the deletes of points in one cleanup. It is several times
// what a cluster writes between two cleanups.
const expireObjectsMax = 200

// writePoint stores the newest cut as a restore point, if it differs from the last point.
// previous has the ends of the cut before this run.
func (k *Housekeeper) writePoint(ctx context.Context, previous []manifest.CutEnd) error {
	if k.cfg.Window == 0 {
		return nil
	}
	store, l := k.cfg.Store, k.cfg.Layout
	// The time is taken after the ends, so that a point has no record from after its time.
	p := &manifest.Point{Header: l.Header(), Created: k.cfg.Now().UnixMilli(), Metadata: k.meta.Number}
	if k.history.last == nil {
		last, err := manifest.PointAt(ctx, store, l, p.Created)
		if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, manifest.ErrCorrupt) {
			last = &manifest.Point{}
		} else if err != nil {
			return err
		}
		k.history.last = last
	}
	deleted, err := k.deletedSinceMetadata(previous)
	if err != nil {
		return err
	}
	before := k.history.last.Spans()
	for _, e := range slices.Concat(k.cut.Ends, deleted) {
		// A broker that has just started has not heard of every log start yet.
		start := max(k.cfg.Start(e.Partition), before[e.Partition].Start)
		// The log of groups may already have deleted the offsets of a deleted topic, so it also ends as in
		// the previous cut. The log of transactions must not be ahead of it.
		if len(deleted) > 0 && manifest.ClassOf(e.Topic) != manifest.ClassData {
			if i := slices.IndexFunc(previous, func(old manifest.CutEnd) bool { return old.Partition == e.Partition }); i >= 0 {
				start, e.End = before[e.Partition].Start, previous[i].End
			}
		}
		p.Logs = append(p.Logs, manifest.PointLog{Partition: e.Partition, Span: manifest.Span{Start: start, End: max(start, e.End)}})
	}
	if p.Metadata == k.history.last.Metadata && slices.Equal(p.Logs, k.history.last.Logs) {
		return nil
	}
	if p.Metadata != k.history.last.Metadata {
		if _, err := manifest.Create(ctx, store, l.PastMetadata(p.Metadata), k.meta.AppendTo(nil)); err != nil {
			return fmt.Errorf("copy cluster metadata %d for restore points: %w", p.Metadata, err)
		}
	}
	found, err := manifest.Create(ctx, store, l.Point(uint64(p.Created)), p.AppendTo(nil))
	if err != nil {
		return fmt.Errorf("write restore point: %w", err)
	}
	if !found { // otherwise the next run tries again, with a later time
		k.history.last = p
	}
	return nil
}

// deletedSinceMetadata returns the previous ends of the partitions that the newest cut lacks,
// although its metadata may still have their topic. Without these ends, a restore would take such a
// topic for an empty one.
func (k *Housekeeper) deletedSinceMetadata(previous []manifest.CutEnd) ([]manifest.CutEnd, error) {
	inCut := make(map[record.PartitionID]bool, len(k.cut.Ends))
	for _, e := range k.cut.Ends {
		inCut[e.Partition] = true
	}
	deleted := slices.DeleteFunc(slices.Clone(previous), func(e manifest.CutEnd) bool { return inCut[e.Partition] })
	if len(deleted) == 0 {
		return nil, nil
	}
	// If the state has not changed since the metadata, the metadata have the deletion already.
	if state, err := k.cfg.State(); err != nil || bytes.Equal(state.Blob, k.meta.Blob) {
		return nil, err
	}
	return deleted, nil
}

// metadataMargin is how much longer than the window the copies of metadata stay. A copy is stored a
// moment before the first point that names it.
const metadataMargin = 10 * time.Minute

// expireHistory deletes the points and the metadata that no time in the window needs.
func (k *Housekeeper) expireHistory(ctx context.Context) error {
	if k.cfg.Window == 0 || k.cfg.Now().Sub(k.history.refused) < objstore.RefusedPause {
		return nil
	}
	now, err := k.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	start := now.Add(-k.cfg.periods().Window)
	err = k.expire(ctx, k.cfg.Layout.PointPrefix(), start)
	if err == nil {
		err = k.expire(ctx, k.cfg.Layout.PastMetadataPrefix(), start.Add(-metadataMargin))
	}
	if errors.Is(err, objstore.ErrDeleteRefused) {
		k.history.refused = k.cfg.Now()
		return nil
	}
	return err
}

// expire deletes the oldest objects under a prefix whose successors were stored before a time.
func (k *Housekeeper) expire(ctx context.Context, prefix string, before time.Time) error {
	page, err := k.cfg.Store.List(ctx, prefix, "", expireObjectsMax)
	if err != nil {
		return fmt.Errorf("list restore points: %w", err)
	}
	var keys []string
	for i := 1; i < len(page.Objects) && page.Objects[i].LastModified.Before(before); i++ {
		keys = append(keys, page.Objects[i-1].Key)
	}
	if len(keys) == 0 {
		return nil
	}
	if err := manifest.CheckRoot(ctx, k.cfg.Store, k.cfg.Layout); err != nil {
		return err
	}
	return k.cfg.Store.Delete(ctx, keys...)
}

// keepExpired lets the objects that retention has retired in next stay for the restore window.
// Those of records that clients deleted stay for the grace period only. known is how many objects
// were retired before.
func (p *Partition) keepExpired(next *manifest.Manifest, known int) {
	periods := p.cfg.periods()
	if periods.Window <= periods.Grace {
		return
	}
	expired := p.cfg.Expired()
	for i := known; i < len(next.Retired); i++ {
		if r, kind := manifest.ParseObjectKey(next.Retired[i].Key); kind != "" && r.Last < expired {
			// The grace period begins later.
			next.Retired[i].Since += (periods.Window - periods.Grace).Milliseconds()
		}
	}
}
