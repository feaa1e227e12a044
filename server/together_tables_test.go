package server

import (
	"slices"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/broker/tables"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/scan"
)

// The steps of TestFeaturesTogether that an engine takes.

func (r *together) engine(name string, t *topicModel) icebergtest.Engine {
	return icebergtest.Engine{Catalog: r.source.tables.Catalog(), FS: r.source.tableFiles(), Table: tables.Ident(name, t.namespace)}
}

func (r *together) tag() bool {
	name, t := r.pick(hasRows)
	if t == nil {
		return false
	}
	e, tag := r.engine(name, t), r.name("tag")
	r.say("tag the table of %s as %s", name, tag)
	table, err := e.Catalog.LoadTable(r.t.Context(), e.Table)
	r.must(err)
	r.eventually("the catalog accepts the tag", func() error {
		update := icetable.NewSetSnapshotRefUpdate(tag, table.Metadata.CurrentSnapshot().SnapshotID, icetable.TagRef, 0, 0, 0)
		_, _, err := e.Catalog.CommitTable(r.t.Context(), e.Table, nil, []icetable.Update{update})
		return err
	})
	r.tags = append(r.tags, tagged{t.namespace, table.Metadata.TableUUID().String(), tag, slices.Clone(t.rows)})
	return true
}

// deleteRows lets an engine delete a row.
func (r *together) deleteRows() bool {
	name, t := r.pick(hasRows)
	if t != nil {
		r.deleteRow(name, t)
	}
	return t != nil
}

func (r *together) deleteRow(name string, t *topicModel) {
	offset := oneOf(r, t.rows...)
	r.say("delete row %d of %s", offset, name)
	r.eventually("the catalog accepts the delete", func() error {
		return r.engine(name, t).Change(r.t.Context(), func(tx *icetable.Transaction) error {
			return tx.Delete(r.t.Context(), scan.Between(0, int64(offset), int64(offset+1)), nil)
		})
	})
	t.rows = slices.DeleteFunc(t.rows, func(o int) bool { return o == offset })
}

// rollBack lets an engine delete a row, and roll that back a moment later.
func (r *together) rollBack() bool {
	name, t := r.pick(hasRows)
	if t == nil {
		return false
	}
	e, rows := r.engine(name, t), slices.Clone(t.rows)
	before, err := e.Catalog.LoadTable(r.t.Context(), e.Table)
	r.must(err)
	r.deleteRow(name, t)
	r.remember()
	r.say("roll the table of %s back", name)
	update := icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, before.Metadata.CurrentSnapshot().SnapshotID, icetable.BranchRef, 0, 0, 0)
	r.eventually("the catalog accepts the rollback", func() error {
		_, _, err := e.Catalog.CommitTable(r.t.Context(), e.Table, nil, []icetable.Update{update})
		return err
	})
	t.rows = rows
	return true
}

// expireSnapshots leaves a table as a busy topic would: with no snapshot that no tag or branch
// keeps.
func (r *together) expireSnapshots() bool {
	name, t := r.pick(hasRows)
	if t == nil {
		return false
	}
	r.say("expire the snapshots of %s", name)
	e := r.engine(name, t)
	r.eventually("the snapshots expire", func() error {
		age := icetable.NewSetPropertiesUpdate(map[string]string{icetable.MaxSnapshotAgeMsKey: "0"})
		_, _, err := e.Catalog.CommitTable(r.t.Context(), e.Table, nil, []icetable.Update{age})
		if err == nil {
			_, err = r.source.tables.Maintain(r.t.Context(), e.Table, commit.Job{Kind: commit.JobExpire, Keep: 1})
		}
		return err
	})
	return true
}
