package mount

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/google/uuid"

	"tidewater/broker/cluster"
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
	Export func(context.Context, schema.ExportRequest) ([]schema.CarriedVersion, error)
	Carry  func(context.Context, schema.CarryRequest) (schema.CarryResult, error)
}

const (
	// An unmount looks for ids in up to samplesMax reads of sampleBytes, but at least in samplesMin of
	// each partition. In a larger topic the reads are spread evenly, and every version of the subjects
	// that they find counts as used.
	samplesMax, samplesMin, sampleBytes = 512, 4, 1 << 20
	// idsMax bounds the ids of a topic, and its GUIDs. Binary values without a schema can look like
	// any of them.
	idsMax = 10_000
)

// schemasOf returns the schemas of a topic whose records are all in the bucket.
func (j *job) schemasOf(ctx context.Context, t *cluster.Topic) (found []schema.CarriedVersion, _ error) {
	if j.cfg.Schemas == nil || j.cfg.Controller.View().TopicByName(schema.Topic) == nil {
		return nil, nil
	}
	sel, refs := schema.ExportRequest{Topic: t.Name}, schemaRefs{ids: map[int]bool{}, guids: map[uuid.UUID]bool{}}
	for n := range int32(len(t.Partitions)) {
		j.step("looking for schema ids in partition %d of %d", n+1, len(t.Partitions))
		whole, err := j.findIDs(ctx, dirOf(j.cfg.Layout, t.Name, t.ID, n), max(samplesMax/len(t.Partitions), samplesMin), refs)
		// The topic has left the cluster by now. Damage must not keep the rest of it from being offered.
		if err != nil && !restore.IsDamage(err) {
			return nil, fmt.Errorf("look for schema ids in partition %d: %w", n, err)
		}
		sel.Sampled = sel.Sampled || !whole || max(len(refs.ids), len(refs.guids)) >= idsMax
	}
	sel.IDs, sel.GUIDs = slices.Sorted(maps.Keys(refs.ids)), slices.Collect(maps.Keys(refs.guids))
	err := j.askRegistry(ctx, func() error {
		versions, err := j.cfg.Schemas.Export(ctx, sel)
		found = append(found, versions...)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read its schemas: %w", err)
	}
	return found, nil
}

// findIDs adds the schema ids and GUIDs in a log to refs. whole is false if the reads were not
// enough for all records.
func (j *job) findIDs(ctx context.Context, dir manifest.Dir, reads int, refs schemaRefs) (whole bool, _ error) {
	log, err := openLog(j.cfg.Store, dir)
	if err != nil {
		return false, err
	}
	if _, err := log.Refresh(ctx); err != nil {
		return false, err
	}
	var reader record.Reader
	start, end := log.Start(), log.End()
	next, whole := start, true
	for i := 0; i < reads && next < end; i++ {
		// Skip ahead if the reads so far have covered less than their share of the offsets.
		if share := start + (end-start)/record.Offset(reads)*record.Offset(i); share > next {
			next, whole = share, false
		}
		res, err := log.Read(ctx, logio.ReadRequest{Offset: next, BytesMax: sampleBytes, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return false, err
		}
		for b, err := range record.Batches(res.Batches...) {
			if err != nil {
				return false, fmt.Errorf("%w: %w", manifest.ErrCorrupt, err)
			}
			if next = b.NextOffset(); b.Control() {
				continue
			}
			for r := range reader.Records(b) {
				refs.add(serde.Key(r))
				refs.add(serde.Value(r))
			}
		}
	}
	return whole && next >= end, nil
}

// schemaRefs collects the ids and GUIDs that the records of a topic name.
type schemaRefs struct {
	ids   map[int]bool
	guids map[uuid.UUID]bool
}

// add adds the schema of a key or value. If it has a header and also begins like a prefix, both
// count, because older consumers read only the prefix.
func (s schemaRefs) add(e serde.Encoded) {
	if !e.HasSchema() {
		return
	}
	switch ref, named := e.Ref(); {
	case named && ref.ByGUID && len(s.guids) < idsMax:
		s.guids[ref.GUID] = true
	case named && !ref.ByGUID && len(s.ids) < idsMax:
		s.ids[int(ref.ID)] = true
	}
	if e.Header != nil {
		s.add(serde.Encoded{Data: e.Data})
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
