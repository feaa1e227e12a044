package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/schema/serde"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Keys and values name their schemas by ids, which each registry assigns by itself, or by GUIDs.
// An unmount puts the topic's schemas into its offer. A mount adds them to its registry under the
// same ids. It refuses if an id or GUID of the records would not stand for the same schema there.

// Schemas reaches the cluster's schema registry. schema.Registry describes the functions.
type Schemas struct {
	Inventory func(context.Context) (schema.Inventory, error)
	Export    func(context.Context, schema.ExportRequest) ([]schema.CarriedVersion, error)
	Carry     func(context.Context, schema.CarryRequest) (schema.CarryResult, error)
}

const (
	// An unmount reads all records of a topic, until it has read searchBytesMax.
	searchBytesMax = 512 << 20
	// It then spreads samplesMax reads of sampleBytes over the rest, but at least samplesMin over each
	// partition.
	samplesMax, samplesMin, sampleBytes = 512, 4, 1 << 20
)

const sampledWarning = "warning: the unmount has not read all records. If only unread records use a subject, " +
	"its schemas do not move with the topic, and the mount does not check their ids for conflicts"

// schemasOf returns the schemas of a topic whose records are all in the bucket. sampled means that
// it has not read all records.
func (j *job) schemasOf(ctx context.Context, t *cluster.Topic) (found []schema.CarriedVersion, sampled bool, _ error) {
	if j.cfg.Schemas == nil || j.cfg.Controller.View().TopicByName(schema.Topic) == nil {
		return nil, false, nil
	}
	var all schema.Inventory
	if err := j.askRegistry(ctx, func() (err error) {
		all, err = j.cfg.Schemas.Inventory(ctx)
		return err
	}); err != nil {
		return nil, false, fmt.Errorf("list the schemas of the registry: %w", err)
	}
	search := newSchemaSearch(t.Name, all)
	var begun atomic.Int32
	if err := j.cfg.AtOnce.Run(ctx, len(t.Partitions), func(ctx context.Context, n int) error {
		j.step("looking for schema ids in partition %d of %d", begun.Add(1), len(t.Partitions))
		log, err := openLog(j.cfg.Store, dirOf(j.cfg.Layout, t.Name, t.ID, int32(n)))
		if err == nil {
			_, err = log.Refresh(ctx)
		}
		if err == nil {
			err = search.readLog(ctx, log.Read, log.Start(), log.End(), max(samplesMax/len(t.Partitions), samplesMin))
		}
		if restore.IsDamage(err) {
			search.noteSkip() // damage must not keep the rest of the topic from moving
		} else if err != nil {
			return fmt.Errorf("look for schema ids in partition %d: %w", n, err)
		}
		return nil
	}); err != nil {
		return nil, false, err
	}
	err := j.askRegistry(ctx, func() (err error) {
		found, err = j.cfg.Schemas.Export(ctx, search.found)
		return err
	})
	var refusal *schema.Error
	if errors.As(err, &refusal) && refusal.Code == http.StatusUnprocessableEntity {
		return nil, false, fmt.Errorf("the subjects of its schemas have more than %d MiB: permanently delete versions that no record uses",
			schema.AnswerBytesMax>>20)
	} else if err != nil {
		return nil, false, fmt.Errorf("read its schemas: %w", err)
	}
	return found, search.found.Sampled, nil
}

// schemaSearch collects the ids and GUIDs that the records of a topic name.
type schemaSearch struct {
	large *fair.Capped // lets one log at a time hold a large batch

	// mu guards the rest. Several logs wait for the bucket at a time, but only one is decompressed.
	mu     sync.Mutex
	reader record.Reader
	// unseen has those of the registry that no record has named yet. Only these count, because binary
	// data can look like any number of others.
	unseen map[serde.Ref]bool
	found  schema.ExportRequest
	// bytesLeft is how much the search may read before it begins to skip records.
	bytesLeft int
}

func newSchemaSearch(topic string, all schema.Inventory) *schemaSearch {
	s := &schemaSearch{unseen: map[serde.Ref]bool{}, found: schema.ExportRequest{Topic: topic}, bytesLeft: searchBytesMax, large: fair.NewTurns(1, 1)}
	for _, id := range all.IDs {
		s.unseen[serde.Ref{ID: int32(id)}] = true
	}
	for _, guid := range all.GUIDs {
		s.unseen[serde.Ref{GUID: guid, ByGUID: true}] = true
	}
	return s
}

// readLog searches a log from next to end. Once bytesLeft is used up, it reads at most samples more
// times.
func (s *schemaSearch) readLog(ctx context.Context, read func(context.Context, logio.ReadRequest) (logio.ReadResult, error),
	next, end record.Offset, samples int) error {
	var turn *fair.Reservation
	defer func() { turn.Release() }()
	reserve := func(ctx context.Context, _ int) bool {
		turn.Release()
		turn = s.large.Reserve(ctx, fair.Client{}, 1)
		return turn != nil
	}
	for next < end {
		turn.Release()
		turn = nil
		from := next
		res, err := read(ctx, logio.ReadRequest{Offset: from, BytesMax: sampleBytes, MinOne: true, CurrentEpoch: -1, Reserve: reserve})
		// A read without its turn is empty, and must not look like the end of the log.
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		var sample bool
		if next, sample, err = s.addBatches(res.Batches); err != nil {
			return err
		}
		if next <= from {
			return nil // compaction has removed the remaining batches
		}
		if sample {
			// This read was a sample. Skip what is left of its share of the remaining offsets. The share of
			// the last sample reaches the end.
			if shareEnd := from + (end-from)/record.Offset(samples); shareEnd > next {
				next = shareEnd
				s.noteSkip()
			}
			samples--
		}
	}
	return nil
}

// addBatches searches batches. It returns their end, 0 for none, and whether bytesLeft is used up.
func (s *schemaSearch) addBatches(batches [][]byte) (next record.Offset, usedUp bool, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for b, err := range record.Batches(batches...) {
		if err != nil {
			return 0, false, fmt.Errorf("%w: %w", manifest.ErrCorrupt, err)
		}
		s.bytesLeft -= len(b)
		if next = b.NextOffset(); b.Control() {
			continue
		}
		for r := range s.reader.Records(b) {
			s.addRecord(r)
		}
		s.found.Sampled = s.found.Sampled || s.reader.Err() != nil
	}
	return next, s.bytesLeft < 0, nil
}

// noteSkip records that the search has not read all records.
func (s *schemaSearch) noteSkip() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found.Sampled = true
}

// addRecord adds every schema that a consumer may use for a record. Some consumers read the first
// header, some the last, and older ones only the prefix.
func (s *schemaSearch) addRecord(r *record.Record) {
	s.add(r.Key)
	s.add(r.Value)
	for _, h := range r.Headers {
		if h.Key == serde.KeyHeader && r.Key != nil || h.Key == serde.ValueHeader && r.Value != nil {
			s.add(h.Value)
		}
	}
}

// add adds the id or GUID at the start of b, if the registry has it.
func (s *schemaSearch) add(b []byte) {
	ref, _, named := serde.CutRef(b)
	if !named || !s.unseen[ref] {
		return
	}
	delete(s.unseen, ref)
	if ref.ByGUID {
		s.found.GUIDs = append(s.found.GUIDs, ref.GUID)
	} else {
		s.found.IDs = append(s.found.IDs, int(ref.ID))
	}
}

// askRegistry repeats a request while the registry is not available. A refusal is final.
func (j *job) askRegistry(ctx context.Context, request func() error) error {
	var refusal *schema.Error
	err := j.await(ctx, func() error {
		err := request()
		if errors.As(err, &refusal) && refusal.Status() < http.StatusInternalServerError {
			return nil
		}
		refusal = nil
		return err
	})
	if refusal != nil {
		return refusal
	}
	return err
}

const overrideHelp = "add --ignore-schema-conflicts to mount it all the same; consumers and its table then decode such records with this cluster's schemas"

// carrySchemas adds the schemas of an offer to the registry. With dryRun it only checks that it
// can.
func (j *job) carrySchemas(ctx context.Context, from *sourceTopic, spec cluster.TopicSpec, dryRun bool) error {
	if from.sampled && !dryRun {
		j.note(sampledWarning)
	}
	if j.cfg.Schemas == nil || len(from.schemas) == 0 {
		return nil
	}
	var done schema.CarryResult
	if err := j.askRegistry(ctx, func() (err error) {
		done, err = j.cfg.Schemas.Carry(ctx, schema.CarryRequest{Versions: from.schemas, From: from.name,
			To: spec.Name, DryRun: dryRun, Force: j.IgnoreSchemaConflicts})
		return err
	}); err != nil {
		return fmt.Errorf("add its schemas to the registry: %w", err)
	}
	if len(done.Conflicts) > 0 && !j.IgnoreSchemaConflicts {
		return fmt.Errorf("its records use schema ids that stand for other schemas in this cluster: %s. Mount it in another cluster, or %s",
			some(done.Conflicts), overrideHelp)
	}
	if len(done.GUIDConflicts) > 0 && !j.IgnoreSchemaConflicts {
		// The new name is the cause if the old name has no such conflict.
		if spec.Name != from.name {
			unrenamed, err := j.cfg.Schemas.Carry(ctx, schema.CarryRequest{Versions: from.schemas, From: from.name, To: from.name, DryRun: true})
			if err == nil && len(unrenamed.GUIDConflicts) == 0 {
				return fmt.Errorf("its records use GUIDs that would change, because --as renames a subject that their schemas refer to: %s. "+
					"Mount it without --as, or first register these schemas and their references here under the old subjects and versions",
					some(done.GUIDConflicts))
			}
		}
		return fmt.Errorf("its records use GUIDs of schemas whose ids or references are taken in this cluster: %s. "+
			"Register these schemas here, mount it in another cluster, or %s", some(done.GUIDConflicts), overrideHelp)
	}
	if len(done.GUIDConflicts) > 0 && !dryRun {
		j.note("GUIDs that stand for no schema or another one in this cluster: %s", some(done.GUIDConflicts))
	}
	if len(done.Added) > 0 && !dryRun {
		j.note("schema ids that were added to the registry: %s", some(done.Added))
	}
	if len(done.Conflicts) > 0 && !dryRun {
		j.note("schema ids that stand for other schemas in this cluster: %s", some(done.Conflicts))
	}
	return nil
}
