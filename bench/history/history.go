// Package history writes the past of a tiered partition into a bucket, as an archive would have
// over months: segment objects, indexes with producer state, pages and manifests. It uses the
// product's own encoders and manifest writer, so a restore cannot tell the difference.
//
// Each value begins with its partition and offset. Check uses that to verify what a broker serves.
//
// The package starts no goroutine. No broker may write to the partition at the same time.
package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

const (
	// entriesMax is the archive's default: above it, the older half of the entries moves to a page.
	entriesMax = 512
	// segmentsPerManifest is how many segments one manifest adds. An archive adds at most 4, but it
	// also deletes old manifests, so only the newest ones would remain.
	segmentsPerManifest = 16 << 10
	epoch               = 1
	// stampBytes is the length of the partition and offset at the start of a value.
	stampBytes = 16
)

// Shape is the size of a topic. Each number is per unit of the one before it.
type Shape struct {
	Partitions, Segments, Batches, Records, ValueBytes int
}

// End returns the offset after the last record of each partition.
func (s Shape) End() record.Offset { return record.Offset(s.Segments * s.Batches * s.Records) }

// Topic is a topic that the cluster's metadata has, and whose partitions are empty.
type Topic struct {
	// Bucket is the directory with one file per object.
	Bucket    string
	ClusterID [16]byte
	Name      string
	ID        record.TopicID
	Shape
}

func (t Topic) dir(number int32) manifest.Dir {
	l := manifest.Layout{ClusterID: t.ClusterID, Incarnation: 1}
	return manifest.Dir{Layout: l, Topic: t.Name, ID: record.PartitionID{Topic: t.ID, Partition: number}}
}

// Prefix returns the common prefix of a partition's keys.
func (t Topic) Prefix(number int32) string { return t.dir(number).Prefix() }

// Known reports whether the newest cluster metadata in the bucket has the topic.
func (t Topic) Known(ctx context.Context) bool {
	m, err := manifest.NewestMetadata(ctx, objstore.OpenDir(t.Bucket), t.dir(0).Layout)
	if err != nil {
		return false
	}
	v, err := cluster.DecodeView(m.Blob)
	return err == nil && v.TopicByName(t.Name) != nil
}

// writer writes one partition.
type writer struct {
	Topic
	dir       manifest.Dir
	manifests *manifest.Writer
	next      *manifest.Manifest
	producers []byte // the snapshot at next.End
	builder   record.Builder
	value     []byte
	now       int64
}

// Write writes all objects of one partition.
func (t Topic) Write(ctx context.Context, number int32) (err error) {
	w := &writer{Topic: t, dir: t.dir(number), value: make([]byte, t.ValueBytes), now: time.Now().UnixMilli()}
	_, _ = rand.NewChaCha8([32]byte{}).Read(w.value) // it cannot fail
	if err := os.MkdirAll(filepath.Join(t.Bucket, w.dir.Prefix()), 0o755); err != nil {
		return err
	}
	w.manifests, err = manifest.OpenWriter(ctx, manifest.WriterConfig{Store: objstore.OpenDir(t.Bucket), Dir: w.dir, Epoch: epoch, Name: "1-1.e1.1"})
	if err != nil {
		return err
	}
	w.next = w.manifests.Current().Clone()
	w.next.SetEpochs([]logio.EpochStart{{Epoch: epoch}})
	for n := 1; n <= t.Segments; n++ {
		err := errors.Join(w.appendSegment(ctx), w.spill(), ctx.Err())
		if err == nil && (n%segmentsPerManifest == 0 || n == t.Segments) {
			err = w.commit(ctx)
		}
		if err != nil {
			return fmt.Errorf("write segment %d of %s-%d: %w", n, t.Name, number, err)
		}
	}
	return nil
}

func (w *writer) appendSegment(ctx context.Context) error {
	s := manifest.SegmentBuilder{Dir: w.dir, Base: w.next.End, Limit: w.End()}
	batches := make([][]byte, w.Batches)
	for i := range batches {
		b, err := w.batch(s.Next())
		if err == nil {
			batches[i], err = b, s.Add(b)
		}
		if err != nil {
			return err
		}
	}
	// Without the state of producers in the index, a restore would have to read the whole log.
	who := segment.Identity{ClusterID: w.ClusterID, Incarnation: 1, Partition: w.dir.ID}
	state, err := partition.ReplaySnapshot(ctx, who, w.producers, s.Next(), w.now, func(_ context.Context, apply func(record.Batch) error) error {
		for _, b := range batches {
			if err := apply(b); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	header, index, entry := s.Finish(w.manifests.NextName(),
		manifest.Index{Epochs: w.next.Epochs, ProducersAtBase: w.producers, ProducersAtEnd: state.Snapshot})
	w.producers = state.Snapshot
	return errors.Join(w.put(entry.Key, slices.Concat(append([][]byte{header}, batches...)...)), w.put(entry.Index, index), w.next.Append(entry))
}

func (w *writer) batch(base record.Offset) (record.Batch, error) {
	for i := range w.Records {
		stamp(w.value, w.dir.ID.Partition, base+record.Offset(i))
		w.builder.Add(w.now, nil, w.value)
	}
	b, err := w.builder.Build(base)
	if err == nil {
		b.SetEpoch(epoch)
	}
	return b, err
}

// spill moves old entries to a page, by the rule of the archive.
func (w *writer) spill() error {
	if len(w.next.Entries) <= entriesMax {
		return nil
	}
	n := len(w.next.Entries) / 2
	key := w.dir.Page(manifest.Range{Base: w.next.Entries[0].Base, Last: w.next.Entries[n-1].Last, Epoch: epoch, Writer: w.manifests.NextName()})
	return w.put(key, manifest.AppendPage(nil, w.dir.Layout.Header(), w.dir.ID, w.Name, w.next.Spill(n, key)))
}

func (w *writer) commit(ctx context.Context) error {
	w.next.StableTo = w.next.End
	if err := w.manifests.Write(ctx, w.next, w.now); err != nil {
		return err
	}
	w.next = w.manifests.Current().Clone()
	return w.manifests.Collect(ctx)
}

// put stores an object without the syncs of a store, which would take too long for millions.
func (w *writer) put(key string, body []byte) error {
	return os.WriteFile(filepath.Join(w.Bucket, key), body, 0o644)
}

func stamp(value []byte, number int32, o record.Offset) {
	binary.BigEndian.PutUint64(value, uint64(number))
	binary.BigEndian.PutUint64(value[8:], uint64(o))
}

// Check verifies batches that were fetched from offset at of a partition: their checksums, that no
// offset is missing, and that each value is in its place. It returns the offset after the last one.
func Check(batches []byte, number int32, at record.Offset) (record.Offset, error) {
	var r record.Reader
	var want [stampBytes]byte
	for b, err := range record.Batches(batches) {
		if err == nil {
			err = b.Check()
		}
		if err != nil {
			return at, fmt.Errorf("partition %d at offset %d: %w", number, at, err)
		}
		for rec := range r.Records(b) {
			stamp(want[:], number, at)
			if rec.Offset != at || !bytes.HasPrefix(rec.Value, want[:]) {
				return at, fmt.Errorf("partition %d: want the record of offset %d, got offset %d with value %.16x", number, at, rec.Offset, rec.Value)
			}
			at++
		}
		if at != b.NextOffset() {
			return at, fmt.Errorf("partition %d: the records of a batch end at offset %d, its header says %d", number, at, b.NextOffset())
		}
	}
	return at, nil
}
