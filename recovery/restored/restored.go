package restored

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// Config of a restore.
type Config struct {
	// Restore is what the bucket's part is told; Markers, Extend and Work are set here.
	Restore restore.Config
	Cache   *remote.Cache
	// ScratchDir is the directory of the restore.Workspace.
	ScratchDir string
	// Metadata decodes the cluster's metadata.
	Metadata func(blob []byte) (Metadata, error)
	// KeepOpen writes no markers. It is for a source that has stopped with all its logs complete in the
	// bucket: the coordinators then continue its transactions, as after a restart.
	KeepOpen bool
	// KeepPartial keeps all commits, even of transactions that may lack records. Plan.Lost names those.
	KeepPartial bool
	// Fault plants errors that the simulation's checkers must catch.
	Fault Fault
}

// Metadata is what a restore of transactions asks the cluster's metadata.
type Metadata struct {
	// Has reports whether a partition exists.
	Has func(topic string, number int32) bool
	// NotCopied reports whether the newer records of a topic stay on the brokers. Nil: none do.
	NotCopied func(topic string) bool
	// HasTable reports whether a topic has a table. Nil: none has.
	HasTable func(topic string) bool
	// Created returns when a topic was created, in ms since the Unix epoch. Nil: not known.
	Created func(topic string) int64
}

func (m Metadata) created(topic string) int64 {
	if m.Created == nil {
		return 0
	}
	return m.Created(topic)
}

// Fault switches off a rule. The zero value is the only one fit for data.
type Fault struct {
	// ForkLost does not store where the restored logs leave those of the source (restore.Fork).
	ForkLost bool
	// NewestMarkers looks for markers in the newest part of each log only.
	NewestMarkers bool
	// Unreported keeps back which committed transactions may lack records.
	Unreported bool
	// Forgotten keeps back what a restore that died did not find.
	Forgotten bool
	// Unextended ends the logs exactly at a restore point.
	Unextended bool
	// Torn keeps the commits of transactions that may lack records.
	Torn bool
	// NewestAborts replaces commit markers in the newest part of each log only.
	NewestAborts bool
	// Unchained keeps the commits of transactions that have read aborted or lost records.
	Unchained bool
}

// Cluster is a restored cluster.
type Cluster struct {
	Plan *restore.Plan
	// Partitions is what each one begins with.
	Partitions map[record.PartitionID]*partition.RestoredState
	// Forgotten is up to when committed transactions may lack records that Plan.Lost does not name, in
	// ms since the Unix epoch; 0 for none (txn.RestoreResolver.Forgotten).
	Forgotten int64
}

// Run restores from the bucket.
func Run(ctx context.Context, cfg Config) (*Cluster, error) {
	r := &restorer{Config: cfg, replayed: map[record.PartitionID]*partition.ReplayResult{}}
	r.Restore.Markers, r.Restore.Extend, r.Restore.ForgetLosses = r.markers, r.extend, cfg.Fault.Forgotten
	r.Restore.Work = restore.NewWorkspace(cfg.ScratchDir)
	defer r.Restore.Work.Close()
	plan, err := restore.Run(ctx, r.Restore)
	if err != nil {
		return nil, err
	}
	if err := r.replayAll(ctx, plan); err != nil {
		return nil, err
	}
	out := &Cluster{Plan: plan, Partitions: map[record.PartitionID]*partition.RestoredState{}, Forgotten: r.forgotten}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		number := p.Manifest
		if p.End == 0 {
			number = 0 // nothing is archived; with a manifest, it would count as forgotten (archive.SourceState)
		}
		out.Partitions[p.Dir.ID] = &partition.RestoredState{
			Next: p.End, LogStart: p.LogStart, Archived: p.End, Manifest: number, Epochs: p.Epochs,
			Producers: r.replayed[p.Dir.ID].Snapshot, FloorTerm: uint64(max(p.FloorTerm, 0)),
		}
	}
	return out, nil
}

type restorer struct {
	Config
	replayed map[record.PartitionID]*partition.ReplayResult
	// forgotten is Cluster.Forgotten.
	forgotten int64
	// whole are the parts of committed transactions that extend has found complete.
	whole map[producerPartition]bool
	// endings are the markers that were read, by offset.
	endings map[record.PartitionID]map[record.Offset]*markerSpan
}

// producerPartition is what a producer wrote to a partition.
type producerPartition struct {
	txn.TopicPartition
	producer int64
}

// scan calls fn for the batches of a restored log, as remote.Partition.Scan does.
func (r *restorer) scan(ctx context.Context, p *restore.Partition, from, to record.Offset, fn func(record.Batch) error) error {
	return r.Restore.Work.Scan(ctx, p.Dir.ID, remote.New(remote.Config{Store: r.Restore.Store, Dir: p.Dir, Cache: r.Cache}), from, to, fn)
}

// replay finds a partition's producer state.
func (r *restorer) replay(ctx context.Context, p *restore.Partition) (*partition.ReplayResult, error) {
	return r.replayTo(ctx, p, p.Snapshot, p.SnapshotAt, p.End)
}

// replayTo brings a snapshot forward over a part of the log.
func (r *restorer) replayTo(ctx context.Context, p *restore.Partition, snapshot []byte, from, to record.Offset) (*partition.ReplayResult, error) {
	who := segment.Identity{ClusterID: p.Dir.Layout.ClusterID, Incarnation: uint64(p.Dir.Layout.Incarnation), Partition: p.Dir.ID}
	found, err := partition.ReplaySnapshot(ctx, who, snapshot, to, r.Restore.Now().UnixMilli(), func(ctx context.Context, fn func(record.Batch) error) error {
		return r.scan(ctx, p, from, to, fn)
	})
	if err != nil {
		return nil, fmt.Errorf("restore %s-%d: %w", p.Dir.Topic, p.Dir.ID.Partition, err)
	}
	return found, nil
}

// markers implements restore.Config.Markers.
func (r *restorer) markers(ctx context.Context, plan *restore.Plan) (map[record.PartitionID][][]byte, []manifest.LostPart, error) {
	metadata, err := r.Metadata(plan.Blob)
	if err != nil {
		return nil, nil, err
	}
	logs, of, err := r.logs(ctx, plan, metadata)
	if err != nil {
		return nil, nil, err
	}
	if r.KeepOpen {
		// The producers continue, so a later restore has to judge their transactions. Those committed so
		// far are whole, although logs that were purged or deleted can no longer prove it.
		past, err := r.decisions(ctx, plan, logs, metadata)
		if err != nil {
			return nil, nil, err
		}
		plan.Whole = past.NewestCommits()
		return nil, nil, r.saveFork(ctx, plan, metadata, logs, nil, nil)
	}
	plan.EndsProducers = true
	past, err := r.past(ctx, plan, logs, metadata)
	if err != nil {
		return nil, nil, err
	}
	var undo map[record.PartitionID][][]byte
	if !r.KeepPartial && !plan.Settled && !r.Fault.Torn {
		if undo, err = r.judge(ctx, plan, past, metadata, of); err != nil {
			return nil, nil, err
		}
	}
	ends, cut := past.Ends()
	if plan.Settled {
		cut = nil // the plan has the report of the restore that made the source
	}
	aborted, err := r.abort(ctx, plan, past, logs, ends)
	if err != nil {
		return nil, nil, err
	}
	if !r.Fault.Unreported {
		plan.Aborted = append(plan.Aborted, aborted...)
	}
	if err := r.saveFork(ctx, plan, metadata, logs, ends, aborted); err != nil {
		return nil, nil, err
	}
	markers, lost, err := r.lacking(ends, cut, of)
	if err != nil {
		return nil, nil, err
	}
	for id, batches := range undo { // the order does not matter
		if len(batches) > 0 {
			markers[id] = append(markers[id], batches...)
			delete(r.replayed, id)
		}
	}
	return markers, lost, nil
}

// logs returns what each log says about transactions, and its partition. It replays only logs whose
// state is not known yet.
func (r *restorer) logs(ctx context.Context, plan *restore.Plan,
	metadata Metadata,
) (logs map[txn.TopicPartition]txn.Log, of map[txn.TopicPartition]*restore.Partition, err error) {
	if err := r.replayAll(ctx, plan); err != nil {
		return nil, nil, err
	}
	logs, of = map[txn.TopicPartition]txn.Log{}, map[txn.TopicPartition]*restore.Partition{}
	r.endings = map[record.PartitionID]map[record.Offset]*markerSpan{}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		found := r.replayed[p.Dir.ID]
		p.DateOpen(found.Producers)
		at := txn.TopicPartition{Topic: p.Dir.Topic, Partition: p.Dir.ID.Partition}
		of[at] = p
		logs[at] = txn.Log{End: p.End, Producers: found.Producers, Markers: found.Markers,
			Until: p.Until, Gap: p.LacksProducers(), Created: metadata.created(at.Topic)}
		r.note(p, found, p.End)
	}
	return logs, of, nil
}

// past collects all that the logs say about the outcomes of transactions.
func (r *restorer) past(ctx context.Context, plan *restore.Plan, logs map[txn.TopicPartition]txn.Log, metadata Metadata) (*txn.RestoreResolver, error) {
	past, err := r.decisions(ctx, plan, logs, metadata)
	if err != nil {
		return nil, err
	}
	r.forgotten = past.Forgotten()
	return past, r.search(ctx, plan, past, past.Sought(), r.Fault.NewestMarkers)
}

// decisions is past without the markers in older parts of the logs.
func (r *restorer) decisions(ctx context.Context, plan *restore.Plan, logs map[txn.TopicPartition]txn.Log, metadata Metadata) (*txn.RestoreResolver, error) {
	// A cluster that never ran has no tail.
	past := txn.NewRestoreResolver(logs, cmp.Or(plan.NewestTail, plan.Metadata.Created))
	past.Metadata(plan.Metadata.Created, func(at txn.TopicPartition) bool { return metadata.Has(at.Topic, at.Partition) })
	past.JudgedEnd = plan.JudgedProducerEnd
	past.Whole = plan.WholeBefore
	// The controller saves changed metadata before each cut.
	if plan.Cut != nil {
		past.ListedUntil = max(past.ListedUntil, plan.Cut.Created)
	}
	for _, b := range plan.Late {
		if len(b.Partitions) > 0 {
			past.LookBack(b.Wrote)
		}
	}
	if err := r.readDecisions(ctx, plan, past); err != nil {
		return nil, fmt.Errorf("read the state of transactions: %w", err)
	}
	return past, nil
}

// search reads older parts of logs, as far as they may have the markers that are sought. skip is a
// planted fault.
func (r *restorer) search(ctx context.Context, plan *restore.Plan, past *txn.RestoreResolver, all []txn.MarkerSearch, skip bool) error {
	sought := map[txn.TopicPartition][]txn.MarkerSearch{}
	for _, s := range all {
		if !skip {
			sought[s.TopicPartition] = append(sought[s.TopicPartition], s)
		}
	}
	// Each call changes only its own log's entry of r.endings, which exists already. The resolver gets
	// the markers afterwards, in the order of the logs.
	found := make([][][]logio.Marker, len(plan.Partitions))
	err := r.Restore.Each(ctx, len(found), func(ctx context.Context, i int) error {
		p := &plan.Partitions[i]
		if list := sought[placeOf(p)]; len(list) > 0 {
			if err := r.unlessLost(r.older(ctx, p, list, func(m []logio.Marker) { found[i] = append(found[i], m) })); err != nil {
				return fmt.Errorf("look for the ends of transactions in %s-%d: %w", p.Dir.Topic, p.Dir.ID.Partition, err)
			}
		}
		return nil
	})
	for _, markers := range slices.Concat(found...) {
		past.See(markers)
	}
	return err
}

// saveFork stores where the restored logs end, before they get the markers in ends, and which
// records readers of committed data no longer get.
func (r *restorer) saveFork(ctx context.Context, plan *restore.Plan, metadata Metadata, logs map[txn.TopicPartition]txn.Log,
	ends []txn.End, aborted []restore.Aborted,
) error {
	if r.Fault.ForkLost {
		return nil
	}
	committed := map[producerPartition]bool{}
	for _, x := range ends {
		committed[producerPartition{x.TopicPartition, x.Marker.ProducerID}] = x.Marker.Commit
	}
	undone := map[txn.TopicPartition][]restore.Aborted{}
	for _, x := range aborted {
		at := txn.TopicPartition{Topic: x.Topic, Partition: x.Partition}
		undone[at] = append(undone[at], x)
	}
	f := &restore.Fork{Source: plan.Source.Incarnation, KeptOpen: r.KeepOpen, Whole: plan.HasAll()}
	if at := r.Restore.At; at != nil && !at.Asked.IsZero() {
		f.AtMs, f.RestoredMs = at.Asked.UnixMilli(), r.Restore.Now().UnixMilli()
	}
	room := abortedSpansMax
	for i := range plan.Partitions {
		d := plan.Partitions[i].Dir
		at := txn.TopicPartition{Topic: d.Topic, Partition: d.ID.Partition}
		p := restore.ForkPartition{TopicID: d.ID.Topic.String(), Partition: d.ID.Partition, Start: plan.Partitions[i].LogStart,
			End: plan.Partitions[i].End, Open: map[int64]record.Offset{}}
		p.Acked, p.Copies = plan.Partitions[i].Acked, plan.Partitions[i].Copies
		for _, x := range logs[at].Producers {
			if x.TxnStart >= 0 && !committed[producerPartition{at, x.ID}] {
				p.Open[x.ID] = x.TxnStart
			}
		}
		for _, x := range undone[at] {
			p.Open[x.ProducerID] = x.First
		}
		// A table passes only transactions whose markers are in the bucket. So it can have rows of an open
		// one only if the restored log ends before the source's did.
		mayHaveRows := len(undone[at]) > 0 || r.Restore.At != nil || plan.Partitions[i].Behind > 0
		if mayHaveRows && !r.KeepOpen && metadata.HasTable != nil && metadata.HasTable(d.Topic) {
			var err error
			if p.Aborted, err = r.listAborted(ctx, &plan.Partitions[i], p.Open, &room); err != nil {
				return fmt.Errorf("list the aborted records of %s-%d: %w", d.Topic, d.ID.Partition, err)
			}
		}
		f.Partitions = append(f.Partitions, p)
	}
	return f.Save(ctx, r.Restore.Store, plan.Layout)
}

// decisionsAheadBytes bounds what readDecisions holds of all logs together.
const decisionsAheadBytes = 32 << 20

// readDecisions reads the restored state of transactions.
func (r *restorer) readDecisions(ctx context.Context, plan *restore.Plan, past *txn.RestoreResolver) error {
	var logs []*restore.Partition
	for i := range plan.Partitions {
		if p := &plan.Partitions[i]; manifest.ClassOf(p.Dir.Topic) == manifest.ClassTransactions {
			logs = append(logs, p)
		}
	}
	// The resolver takes one log after the other. Most are short, so read the start of all at once.
	starts := make([][]record.Batch, len(logs))
	if err := r.Restore.Each(ctx, len(logs), func(ctx context.Context, i int) error {
		room := decisionsAheadBytes / len(logs)
		err := r.scan(ctx, logs[i], logs[i].LogStart, logs[i].End, func(b record.Batch) error {
			if room -= len(b); room < 0 {
				return errEnough
			}
			starts[i] = append(starts[i], slices.Clone(b))
			return nil
		})
		if errors.Is(err, errEnough) {
			return nil
		}
		return err
	}); err != nil {
		return err
	}
	for i, p := range logs {
		next := p.LogStart
		for _, b := range starts[i] {
			if err := past.Take(b); err != nil {
				return err
			}
			next = b.NextOffset()
		}
		if err := r.scan(ctx, p, next, p.End, past.Take); err != nil {
			return err
		}
	}
	return nil
}

// lacking returns the markers that logs lack, as batches, and the parts of committed transactions
// that may lack records.
func (r *restorer) lacking(ends []txn.End, cut []txn.TruncatedWrite,
	of map[txn.TopicPartition]*restore.Partition,
) (map[record.PartitionID][][]byte, []manifest.LostPart, error) {
	markers := map[record.PartitionID][][]byte{}
	for _, x := range ends {
		b, err := partition.EncodeMarker(x.Marker, r.Restore.Now().UnixMilli())
		if err != nil {
			return nil, nil, err
		}
		id := of[x.TopicPartition].Dir.ID
		markers[id] = append(markers[id], b)
		delete(r.replayed, id) // its state is another one then
	}
	if r.Fault.Unreported {
		return markers, nil, nil
	}
	var lost []manifest.LostPart
	for _, x := range cut {
		if r.whole[producerPartition{x.TopicPartition, x.ProducerID}] {
			continue
		}
		lost = append(lost, manifest.LostPart{Topic: x.Topic, Partition: x.Partition, ProducerID: x.ProducerID, First: x.First, Missing: x.Missing})
	}
	return markers, lost, nil
}
