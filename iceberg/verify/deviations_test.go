package verify

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// deviates commits all records, and checks the deviations. An open one ends with "!".
func (d *database) deviates(c *commit.Committer, want string) {
	d.t.Helper()
	d.drain(c)
	var words []string
	for _, one := range c.Status().Deviations {
		if words = append(words, fmt.Sprintf("%s=%d", one.Kind, one.Count)); one.Open {
			words[len(words)-1] += "!"
		}
	}
	if got := strings.Join(words, " "); got != want {
		d.t.Fatalf("the deviations are %q, want %q", got, want)
	}
}

func (d *database) resolve(c *commit.Committer, choice snapshot.Resolution) {
	d.t.Helper()
	if err := c.Resolve(d.t.Context(), choice); err != nil {
		d.t.Fatal(err)
	}
}

func (d *database) put(key, value string) {
	d.sent++
	d.parts[0].Append(icebergtest.Rec{Time: d.sent, Key: []byte(key), Value: []byte(value)})
}

func (d *database) update(key, row string) { d.put(key, `{"op":"u","after":`+row+`}`) }

func (d *database) open() *scan.Table {
	d.t.Helper()
	table, err := scan.Open(d.t.Context(), d.catalog, d.fs, ident())
	if err != nil {
		d.t.Fatal(err)
	}
	return table
}

// has checks the sorted values of a column.
func (d *database) has(column string, want ...string) {
	d.t.Helper()
	var got []string
	err := d.open().Batches(d.t.Context(), nil, []string{column}, func(_ string, b arrow.RecordBatch) error {
		for row := range int(b.NumRows()) {
			got = append(got, strings.Clone(b.Column(0).ValueStr(row)))
		}
		return nil
	})
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		d.t.Fatalf("column %s has %q, want %q; %v", column, got, want, err)
	}
}

// asEngine commits updates to the table.
func (d *database) asEngine(updates ...icetable.Update) {
	d.t.Helper()
	if _, _, err := d.catalog.CommitTable(d.t.Context(), ident(), nil, updates); err != nil {
		d.t.Fatal(err)
	}
}

// alter changes each column as an engine does.
func (d *database) alter(change func(*ice.NestedField)) {
	d.t.Helper()
	sc := d.open().Metadata.CurrentSchema()
	fields := sc.Fields()
	for i := range fields {
		change(&fields[i])
	}
	d.asEngine(icetable.NewAddSchemaUpdate(ice.NewSchema(sc.ID+1, fields...)), icetable.NewSetCurrentSchemaUpdate(-1))
}

func moveMain(to int64) icetable.Update {
	return icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, to, icetable.BranchRef, 0, 0, 0)
}

const finite, infinite = `{"until":"2030-01-01T00:00:00Z","none":null,"empty":[]}`, `{"until":"infinity"}`

func TestDeviationIsOpenUntilRepairedOrAccepted(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	c := d.committer()
	d.update("1", finite)
	d.deviates(c, "")
	for _, key := range []string{"1", "2", "2", "3"} {
		d.update(key, infinite)
	}
	d.deviates(c, "inexact_rows=3!")
	if r := d.report(); !r.OK() || r.Passes() || strings.Contains(r.String(), "agree") {
		t.Errorf("verify says: %s", r)
	}
	d.update("1", finite)
	d.deviates(c, "inexact_rows=2!")
	d.resolve(c, snapshot.AcceptDeviations)
	c = d.committer()
	d.update("2", infinite) // the same row again is no new case
	d.deviates(c, "inexact_rows=2")
	if r := d.report(); !r.Passes() || !strings.Contains(r.String(), "clamped") {
		t.Errorf("verify says: %s", r)
	}
	d.update("2", finite)
	d.deviates(c, "inexact_rows=1")
	d.update("4", infinite)
	d.deviates(c, "inexact_rows=2!")
	d.resolve(c, snapshot.AllowInexact)
	d.update("5", infinite)
	d.update("6", `{"n":1}`)
	d.update("7", `{"n":"one"}`)
	d.put("8", "no event")
	d.deviates(c, "dead_letters=1! inexact_rows=3 split_columns=1!")
}

// A number in a column of text is reported, and refused if it is part of the key.
func TestNumberAsTextIsADeviation(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	d.topic.Upsert = mode.ByKey{}
	d.put(`{"id":"1"}`, `{"id":"1","v":"a"}`)
	d.put(`{"id":"2"}`, `{"id":"2","v":7}`)
	d.put(`{"id":1}`, `{"id":1,"v":"b"}`)
	d.deviates(d.committer(), "dead_letters=1! inexact_rows=1!")
	d.has("v", "7", "a")
}

// A table with a row for each record has no open deviations. Its counts follow a rollback and a
// replay.
func TestCountsFollowTheRows(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	const schema = `{"type": "object", "properties": {"n": {"type": "integer"}}%s}`
	d.topic = commit.Topic{Mode: compiled(t, fmt.Sprintf(schema, `, "required": ["n"]`))}
	c := d.committer()
	d.put("", `{"n":1.5}`)
	d.put("", `{"n":"one"}`)
	d.deviates(c, "dead_letters=1 inexact_rows=1")
	before := snapshot.Head(d.open().Metadata)
	d.put("", `{"n":2.5}`)
	d.deviates(c, "dead_letters=1 inexact_rows=2")
	d.asEngine(moveMain(before))
	d.resolve(c, snapshot.Retranslate)
	d.topic.Mode, d.topic.Invalid = compiled(t, fmt.Sprintf(schema, "")), translate.Drop
	c.Configure(d.topic)
	d.put("", "no JSON")
	d.deviates(c, "dead_letters=1 dropped_records=1 inexact_rows=2")
	if _, err := c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobReplay}); err != nil {
		t.Fatal(err)
	}
	d.deviates(c, "dropped_records=1 inexact_rows=3")
}

func TestRenamedColumnIsASplitIfItsFieldStays(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	d.topic.Upsert = mode.ByKey{}
	d.put("1", `{"amt":1}`)
	d.drain(d.committer())
	d.alter(func(f *ice.NestedField) { f.Name = strings.Replace(f.Name, "amt", "amount", 1) })
	d.put("2", `{"amount":1}`)
	d.deviates(d.committer(), "")
	d.put("3", `{"amt":1}`)
	c := d.committer()
	if d.deviates(c, "split_columns=1!"); !strings.Contains(c.Status().Notice.Text, `"amount" was renamed`) {
		t.Errorf("the status says %q", c.Status().Notice.Text)
	}
}

// The unchanged value has no column, or only its nearest value is in one. It is carried within a
// round, and from the table.
func TestUnchangedValuesAreCarriedFromTheOverflow(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	c := d.committer()
	d.update("1", finite)
	d.drain(c)
	const exact = `{"mixed":[1,"a"],"until":"infinity"}`
	d.update("1", exact)
	for range 2 {
		for range 2 {
			d.update("1", fmt.Sprintf(`{"mixed":[%q],"until":%[1]q}`, unavailable))
		}
		d.deviates(c, "inexact_rows=1!")
		d.has(columns.ColumnOverflow, exact)
		d.has("until", "9999-12-31T23:59:59.999999Z")
	}
}

func TestLostValueCountsUntilAnEventBringsIt(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	d.topic.Mode = compiled(t, `{"type": "object", "properties": {"doc": {"type": "string"}}}`)
	c := d.committer()
	for range 2 {
		d.update("1", `{"doc":"`+unavailable+`"}`)
		d.deviates(c, "lost_values=1!")
		d.has("doc", "(null)")
	}
	d.update("1", `{"doc":"large"}`)
	if d.deviates(c, ""); !d.report().Passes() {
		t.Error(d.report())
	}
}

// A key moves from partition 0 to 1, and the table reads its last update in partition 0 late.
func TestLateEventOfAMovedKeyIsReportedIfValuesWereCopied(t *testing.T) {
	const reported = "unsure_values=1!"
	for name, c := range map[string]struct {
		// The key has the values moved in partition 1. other is the update of another key.
		moved          []string
		other          string
		lags, restarts bool
		want           string
	}{
		"copied before it":        {[]string{unavailable}, "a", true, false, reported},
		"copied before a restart": {[]string{unavailable}, "a", true, true, reported},
		"copied in its round":     {[]string{"newest", unavailable}, "a", true, false, reported},
		"no lag":                  {[]string{unavailable}, "a", false, false, ""},
		"nothing copied":          {[]string{"newest"}, "a", true, true, ""},
		"copied for another key":  {[]string{"newest"}, unavailable, true, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDatabase(t, 0, "plain JSON", 2)
			update := func(partition int, id int64, doc string) {
				d.sendTo(d.parts[partition], sourceEvent{op: "u", id: id, lsn: d.sent + 1, after: &sourceRow{ID: id, Doc: doc, Numbers: []int64{1}}})
			}
			committer := d.committer()
			update(0, 2, "a")
			update(0, 2, c.other)
			update(0, 1, "old")
			d.drain(committer)
			update(0, 1, "new")
			for _, doc := range c.moved {
				update(1, 1, doc)
			}
			if c.lags {
				d.ends = []record.Offset{3, 1}
			}
			d.deviates(committer, "")
			if d.ends = nil; c.restarts {
				committer = d.committer()
			}
			d.deviates(committer, c.want)
		})
	}
}

// An engine renames kafka_overflow, and gives its name to a column of numbers.
func TestLostValuesCountWithoutTheOverflow(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	d.topic.Mode = compiled(t, `{"type": "object", "properties": {"doc": {"type": "string"}}}`)
	d.update("1", `{"doc":"`+unavailable+`"}`)
	d.deviates(d.committer(), "lost_values=1!")
	d.alter(func(f *ice.NestedField) { f.Name = strings.Replace(f.Name, columns.ColumnOverflow, "rest", 1) })
	meta := d.open().Metadata
	fields := append(meta.CurrentSchema().Fields(), ice.NestedField{ID: meta.LastColumnID() + 1, Name: columns.ColumnOverflow, Type: ice.PrimitiveTypes.Int64})
	d.asEngine(icetable.NewAddSchemaUpdate(ice.NewSchema(meta.CurrentSchema().ID+1, fields...)), icetable.NewSetCurrentSchemaUpdate(-1))
	d.update("2", `{"doc":"a"}`)
	d.deviates(d.committer(), "unmarked_values=1!")
	d.update("3", `{"doc":"`+unavailable+`"}`)
	d.deviates(d.committer(), "unmarked_values=2!")
}
