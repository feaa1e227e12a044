package server

import (
	"errors"
	"fmt"
	"slices"
	"time"

	icetable "github.com/apache/iceberg-go/table"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
)

// The steps of TestFeaturesTogether that an engine takes, and those for dead letters.

func (r *together) engine(name string, t *topicModel) icebergtest.Engine {
	return icebergtest.Engine{Catalog: r.source.tables.Catalog(), FS: r.source.tableFiles(), Table: tables.Ident(name, t.namespace)}
}

// pickTable picks a topic with rows. The first step of a run may have to wait for its table.
func (r *together) pickTable() (string, *topicModel) {
	name, t := r.pick(hasRows)
	if t != nil {
		r.eventually("the table of "+name+" has its rows", func() error { return r.compareTable(name, t) })
	}
	return name, t
}

func (r *together) tag() bool {
	name, t := r.pickTable()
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
	name, t := r.pickTable()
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
	name, t := r.pickTable()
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
	name, t := r.pickTable()
	if t == nil {
		return false
	}
	r.say("expire the snapshots of %s", name)
	e := r.engine(name, t)
	r.eventually("the snapshots expire", func() error {
		age := icetable.NewSetPropertiesUpdate(map[string]string{icetable.MaxSnapshotAgeMsKey: "0"})
		_, _, err := e.Catalog.CommitTable(r.t.Context(), e.Table, nil, []icetable.Update{age})
		if err == nil {
			_, err = r.source.tables.Maintain(r.t.Context(), e.Table, maintain.Job{Kind: maintain.JobExpire, Keep: 1})
		}
		return err
	})
	return true
}

// autoNamespace has the tables in mode auto.
const autoNamespace = "a.b.c.d"

// strictSchema makes dead letters of the values of produceLetter.
const schemaProperty, strictSchema = "tidewater.iceberg.json.schema", `{"properties": {"late": {"properties": {"n": {"type": "integer"}}, "required": ["n"]}}}`

// produceLetter produces a value that fits only after the fix in replay. It creates a topic in
// mode auto if there is none.
func (r *together) produceLetter() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.namespace == autoNamespace })
	if t == nil && len(r.topics) >= 4 {
		return false
	} else if t == nil {
		name = r.newName()
		r.createWithTable(name, autoNamespace)
		t = r.topics[name]
		r.remember()
	}
	r.say("produce a dead letter to %s", name)
	r.source.setProps(name, map[string]string{schemaProperty: strictSchema})
	r.eventually("the table has the strict schema", func() error {
		table, err := r.source.tables.Catalog().LoadTable(r.t.Context(), tables.Ident(name, t.namespace))
		if err != nil {
			return err
		}
		_, has := table.Metadata.CurrentSchema().FindFieldByName("late")
		return unless(has, "not yet")
	})
	offset, value := len(t.values), fmt.Sprintf(`{"late": {"n": %q}}`, marker(t)+r.name(" letter "))
	k, _ := openClient(r.t, r.source.KafkaAddr(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer k.Close()
	letter := &kgo.Record{Topic: name, Key: []byte(keyOf(offset)), Value: []byte(value), Timestamp: time.Now().AddDate(0, 0, -30)}
	r.must(k.ProduceSync(r.t.Context(), letter).FirstErr())
	t.values, t.letters = append(t.values, value), append(t.letters, offset)
	t.rows = slices.DeleteFunc(t.rows, func(old int) bool { return r.upserts != "" && keyOf(old) == keyOf(offset) })
	return true
}

// replay removes strictSchema, and moves the dead letters into the table. If no topic has any, it
// first produces one.
func (r *together) replay() bool {
	hasLetters := func(t *topicModel) bool { return len(t.letters) > 0 }
	if _, t := r.pick(hasLetters); t == nil && r.produceLetter() {
		r.remember()
	}
	name, t := r.pick(hasLetters)
	if t == nil {
		return false
	}
	r.say("replay the dead letters %v of %s", t.letters, name)
	r.must(r.source.topics.AlterTopicConfigs(r.t.Context(), t.id, []cluster.ConfigOp{{Kind: cluster.ConfigDelete, Name: schemaProperty}}, false))
	// With one row per key, the log must show that the letter is the last record of its key.
	for _, offset := range t.letters {
		if r.upserts == "" || offset >= max(len(t.values)-4, t.start) {
			t.rows = append(t.rows, offset)
		}
	}
	slices.Sort(t.rows)
	t.letters = nil
	r.eventually("the replay moves the letters", func() error {
		for job := (maintain.Job{Kind: maintain.JobReplay}); ; job.Continue = true {
			report, err := r.source.tables.Maintain(r.t.Context(), tables.Ident(name, t.namespace), job)
			if err != nil {
				return err
			} else if !report.Running {
				return r.compareTable(name, t)
			}
		}
	})
	return true
}

func hasOwnTable(t *topicModel) bool { return t.namespace != "" && !isExternal(t) }

// rebuildTable builds a table again from its log, and accepts all losses. Its broker may be killed
// meanwhile.
func (r *together) rebuildTable() bool {
	name, t := r.pick(hasOwnTable)
	if t == nil {
		return false
	}
	killed := oneOf(r, false, true)
	r.say("rebuild the table of %s, with a kill: %v", name, killed)
	ask := func(job maintain.Job) (maintain.Rebuild, error) {
		job.Kind = maintain.JobRebuild
		report, err := r.source.tables.Maintain(r.t.Context(), tables.Ident(name, t.namespace), job)
		if err != nil {
			return maintain.Rebuild{}, err
		}
		return *report.Rebuild, nil
	}
	var first maintain.Rebuild
	r.eventually("the rebuild starts", func() (err error) { first, err = ask(maintain.Job{AcceptLosses: true}); return err })
	if killed {
		r.source.close()
		r.source = openNode(r.t, r.source.cfg)
	}
	before, said := t.rows, len(first.Accepted) > 0
	r.eventually("the rebuild switches", func() error {
		now, err := ask(maintain.Job{DryRun: true})
		if now.Running && len(now.Losses) > 0 {
			said = true
			_, err = ask(maintain.Job{AcceptLosses: true})
		}
		return errors.Join(err, unless(now.Replaced != first.Replaced, fmt.Sprintf("%+v", now)))
	})
	t.rows, t.letters = nil, slices.DeleteFunc(t.letters, func(offset int) bool { return offset < t.start })
	for offset := t.start; offset < len(t.values); offset++ {
		if !slices.Contains(t.letters, offset) && (r.upserts == "" || offset+4 >= len(t.values)) {
			t.rows = append(t.rows, offset)
		}
	}
	if !said && !slices.Equal(before, t.rows) {
		r.t.Fatalf("the rows %v become %v, and the rebuild has named no loss", before, t.rows)
	}
	return true
}

// dropTables deletes a topic, and drops all tables that were made from it.
func (r *together) dropTables() bool {
	name, t := r.pick(func(t *topicModel) bool { return hasOwnTable(t) && t.namespace != lakeNamespace })
	if t == nil {
		return false
	}
	r.say("delete %s, and drop its tables", name)
	r.source.delete(name)
	delete(r.topics, name)
	r.forgetPast(t.id)
	ctx, own := r.t.Context(), r.source.tables.Catalog()
	client, err := rest.Open(ctx, rest.Config{URI: "http://" + r.source.CatalogAddr(), Timeout: patience})
	r.must(err)
	detached, err := own.DetachedTables(ctx)
	r.must(err)
	for _, d := range detached {
		table, err := own.LoadTable(ctx, d.Ident)
		r.must(err)
		if owner, _ := snapshot.OwnerOf(table.Metadata); owner == t.id {
			r.must(client.DropUnlessWritten(ctx, d.Ident))
			r.tags = slices.DeleteFunc(r.tags, func(tag tagged) bool { return tag.table == table.Metadata.TableUUID().String() })
		}
	}
	if _, err := client.LoadTable(ctx, tables.Ident(name, t.namespace)); !errors.Is(err, catalog.ErrNoTable) {
		r.t.Fatalf("the table of %s is not dropped: %v", name, err)
	}
	return true
}
