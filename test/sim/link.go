package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/link/fetcher"
)

// With Shape.Link, the first idle partition mirrors a model of a Kafka partition. No broker ever
// learns of the cutover, and the source keeps growing. So only the config floor stops the link.

// linkStart is the source's log start. It is inside the first batch.
const linkStart = 5<<32 + 1

// linkSource is the source of the link.
type linkSource struct {
	batches []record.Batch
	aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction
	visible []record.Offset // each record has its offset as its value
	end     record.Offset
	epoch   record.LeaderEpoch
	// cutOver is the cluster that has committed the floor of a cutover, when its log ended at cutAt.
	cutOver *cluster
	cutAt   record.Offset
}

func (w *world) mirrorID() record.PartitionID { return record.PartitionID{Topic: w.ids.idle} }

// grow adds a transaction, sometimes after a gap or an election.
func (s *linkSource) grow(w *world) {
	s.end = max(s.end+record.Offset(w.rng.IntN(2)), linkStart-1)
	s.epoch += record.LeaderEpoch(w.rng.IntN(8) / 7)
	producer, aborts := &record.Producer{ID: int64(len(s.batches))}, w.rng.IntN(3) == 0
	if aborts {
		s.aborted = append(s.aborted, kmsg.FetchResponseTopicPartitionAbortedTransaction{ProducerID: producer.ID, FirstOffset: int64(s.end)})
	}
	data, marker := record.Builder{Producer: producer, Transactional: true}, record.Builder{Producer: producer, Transactional: true, Control: true}
	for o := s.end; o < s.end+3; o++ {
		if data.Add(1, nil, fmt.Append(nil, o)); !aborts && o >= linkStart {
			s.visible = append(s.visible, o)
		}
	}
	marker.Add(2+producer.ID, nil, nil)
	for _, builder := range []*record.Builder{&data, &marker} {
		b, _ := builder.Build(s.end) // only compression fails
		b.SetEpoch(s.epoch)
		s.batches, s.end = append(s.batches, b), b.NextOffset()
	}
}

// fetch answers as Kafka does, with at most bytesMax.
func (s *linkSource) fetch(from record.Offset, last record.LeaderEpoch, bytesMax int) *kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.LogStartOffset, p.LastStableOffset, p.HighWatermark, p.AbortedTransactions = linkStart, int64(s.end), int64(s.end), slices.Clone(s.aborted)
	for _, b := range s.batches {
		if last >= 0 && b.Epoch() > last && b.BaseOffset() < from || last > s.epoch {
			p.DivergingEpoch.EndOffset = int64(b.BaseOffset())
		}
		if b.NextOffset() > from {
			p.RecordBatches = append(p.RecordBatches, b[:min(len(b), bytesMax-len(p.RecordBatches))]...)
		}
	}
	return &p
}

// linkActor stands for the loops of package fetcher.
type linkActor struct {
	proc *process
	copy *fetcher.Copy
	term uint64 // of copy
}

func (a *linkActor) turn(ctx context.Context) error {
	w, c := a.proc.w, a.proc.node.c
	s, p := &w.link, a.proc.partition(w.mirrorID())
	lead := p.Leadership()
	if !lead.Ready {
		return nil
	}
	if !w.closing || s.end == 0 {
		s.grow(w)
	}
	if after := w.shape.CutoverAfter; after > 0 && w.elapsed() > after && c == w.active && s.cutOver != c {
		partition.ConfigFloorAt(2).Raise(p, func(err error) {
			if o, _ := p.Offsets(); err == nil && c == w.active && s.cutOver != c {
				s.cutOver, s.cutAt = c, o.LogEnd
			}
		})
	}
	if a.copy == nil || a.copy.Err() != nil || a.term != lead.Term {
		return a.open(ctx, p)
	}
	switch next, epoch := a.copy.Position(); {
	case !a.copy.Ready():
	case next < linkStart:
		a.copy.OutOfRange(w.now, linkStart)
	default:
		a.copy.Apply(w.now, s.fetch(next, epoch, w.rng.IntN(4<<10)))
	}
	o, err := p.Offsets()
	if start := a.copy.Start(); err == nil && o.LogStart < start && start <= o.HighWatermark {
		_, err = p.Trim(ctx, start)
	}
	return err
}

func (a *linkActor) open(ctx context.Context, p *partition.Partition) (err error) {
	if a.copy != nil {
		if stop, ok := errors.AsType[*fetcher.StopError](a.copy.Err()); ok {
			a.proc.w.violate(sane, "the mirror of a sound source has stopped: %v", stop)
		}
	}
	cfg := fetcher.CopyConfig{Log: p, ConfigVersion: 1, SourceEpoch: a.proc.w.link.epoch, Drained: func() {}}
	if a.proc.w.cfg.LinkIgnoresFloor {
		cfg.ConfigVersion = 2
	}
	a.term = p.Leadership().Term
	a.copy, err = fetcher.OpenCopy(ctx, cfg, a.copy)
	return err
}

func (proc *process) startLink(ctx context.Context) {
	a := &linkActor{proc: proc}
	proc.every("link", 60*time.Millisecond, func() error { return a.turn(ctx) })
}

func staleLinkState() logio.LinkState {
	return logio.LinkState{Linked: true, Mirrored: true, Copying: true, ConfigVersion: 1}
}

// mirrorEnd returns where the mirror of the active cluster must end.
func (w *world) mirrorEnd() record.Offset {
	if w.link.cutOver == w.active {
		return w.link.cutAt
	}
	return w.link.end
}

// linkPending is pendingWork for the mirror.
func (w *world) linkPending() string {
	if !w.shape.Link {
		return ""
	}
	for _, proc := range w.active.processes() {
		// A follower reports what it knows, with an error.
		if o, _ := proc.partition(w.mirrorID()).Offsets(); o.HighWatermark < w.mirrorEnd() {
			return fmt.Sprintf("the mirror on broker %d ends at %d of %d", proc.node.id, o.HighWatermark, w.mirrorEnd())
		}
	}
	return ""
}

// auditMirror checks that a replica has exactly the source's committed records, at their offsets.
func (w *world) auditMirror(ctx context.Context, p *partition.Partition) {
	o, _ := p.Offsets()
	var got []record.Offset
	var reader record.Reader
	for at := o.LogStart; at < o.HighWatermark; {
		batches, err := p.Batches(ctx, at, o.HighWatermark, 1<<20)
		if len(batches) == 0 {
			w.violate(acked, "mirror: read at %d: %v", at, err)
			return
		}
		for _, b := range batches {
			at = record.Batch(b).NextOffset()
			for one := range reader.Records(b) {
				if got = append(got, one.Offset); string(one.Value) != fmt.Sprint(one.Offset) {
					w.violate(same, "mirror: offset %d has the source's record %s", one.Offset, one.Value)
				}
			}
		}
	}
	n, _ := slices.BinarySearch(w.link.visible, w.mirrorEnd())
	if len(w.link.visible) == 0 || o.LogEnd != w.mirrorEnd() || !slices.Equal(got, w.link.visible[:n]) {
		w.violate(same, "mirror: %d records up to offset %d, want %d up to %d", len(got), o.LogEnd, n, w.mirrorEnd())
	}
}
