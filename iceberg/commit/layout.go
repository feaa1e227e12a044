package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/phrase"
)

// applyLayout gives the table the topic's partition spec, if that has changed. The spec applies to
// new files. One that does not fit the columns stops nothing: the table keeps its spec, and Status
// says why. Each round tries again, because new values may bring the columns.
func (c *Committer) applyLayout(ctx context.Context) error {
	t, topic := c.tables.Main, &c.cfg.Topic
	properties := t.Meta.Properties()
	c.unapplied = nil
	if had := properties.GetInt(snapshot.PropertyVersion, 0); had > max(topic.FormatVersion, 2) {
		c.unapplied = fmt.Errorf("tidewater.iceberg.format.version: a table cannot go back from version %d", had)
	}
	// An engine's spec stays for as long as the topic's does not change.
	if properties[snapshot.PropertySpec] == topic.PartitionSpec {
		return nil
	}
	spec, unfit := nextSpec(t, topic.PartitionSpec)
	if unfit != nil {
		// The text can name a column of a megabyte, and stay after the topic has dropped the spec.
		c.unapplied = errors.Join(c.unapplied, errors.New(phrase.Message(unfit.Error())))
		return nil
	}
	requirements := append(t.Requirements(), icetable.AssertDefaultSpecID(t.Meta.DefaultPartitionSpec()))
	// An engine must not have used the ids of the new fields meanwhile.
	if last := t.Meta.LastPartitionSpecID(); last != nil {
		requirements = append(requirements, icetable.AssertLastAssignedPartitionID(*last))
	}
	updates := snapshot.SetProperties(ice.Properties{snapshot.PropertySpec: topic.PartitionSpec})
	specs := t.Meta.PartitionSpecs()
	if i := slices.IndexFunc(specs, func(old ice.PartitionSpec) bool { return old.CompatibleWith(&spec) }); i >= 0 {
		updates = append(updates, icetable.NewSetDefaultSpecUpdate(specs[i].ID()))
	} else {
		updates = append(updates, icetable.NewAddPartitionSpecUpdate(&spec, false), icetable.NewSetDefaultSpecUpdate(-1))
	}
	return t.Send(ctx, requirements, updates)
}

// nextSpec returns the partition spec with a text for an existing table.
func nextSpec(t *snapshot.Table, text string) (spec ice.PartitionSpec, _ error) {
	parsed, err := parseSpec(text)
	if err != nil {
		return spec, err
	}
	sc := t.Meta.CurrentSchema()
	bound, err := parsed.bind(sc)
	if err != nil {
		return spec, err
	}
	var known []ice.PartitionField
	specID, lastField := 0, ice.PartitionDataIDStart-1
	if last := t.Meta.LastPartitionSpecID(); last != nil {
		lastField = max(lastField, *last)
	}
	for _, old := range t.Meta.PartitionSpecs() {
		specID = max(specID, old.ID()+1)
		for _, f := range old.Fields() {
			known, lastField = append(known, f), max(lastField, f.FieldID)
		}
	}
	opts := []ice.PartitionOption{ice.WithSpecID(specID)}
	for n := range parsed {
		// Engines join the fields of all specs. So a field that the table has had keeps its id and name,
		// and any other one gets new ones: bucket(8, id) must differ from bucket(4, id).
		f := bound.Field(n)
		if i := slices.IndexFunc(known, func(k ice.PartitionField) bool {
			return k.SourceID() == f.SourceID() && k.Transform.Equals(f.Transform)
		}); i >= 0 {
			f = known[i]
		} else {
			lastField++
			if f.FieldID = lastField; slices.Contains(t.PartitionNames(), f.Name) {
				f.Name = partitionName(fmt.Sprintf("%s_%d", f.Name, f.FieldID), f.SourceID(), sc)
			}
		}
		opts = append(opts, ice.AddPartitionFieldBySourceID(f.SourceID(), f.Name, f.Transform, sc, &f.FieldID))
	}
	if spec, err = ice.NewPartitionSpecOpts(opts...); err == nil {
		err = translate.CheckSpec(spec, sc)
	}
	if err != nil {
		return spec, fmt.Errorf("partition spec: %w", err)
	}
	return spec, nil
}
