package server

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/catalog/glue"
	"tidewater/catalog/glue/gluetest"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/tablefile"
	"tidewater/internal/testrace"
	"tidewater/internal/topicconfig"
)

// One in three seeds of TestFeaturesTogether has an external catalog and Glue. The other seeds take
// none of these steps.

var otherCatalogActions = []func(*together) bool{
	(*together).createElsewhere, (*together).createElsewhere, (*together).moveOut, (*together).switchPublication,
	(*together).outage, (*together).outage,
}

// After a restore to a time before the publication began, Glue must not keep the later rows.
func TestRestoreToAPastTimeEndsALaterPublication(t *testing.T) {
	testrace.SkipSlow(t)
	r := newTogether(newMoveWorld(t), 6)
	r.createWithTable("t", lakeNamespace)
	r.remember()
	r.switchPublication()
	r.produce()
	r.check()
	r.restoreAt()
	r.check()
}

// otherCatalogs are the catalogs of a run.
type otherCatalogs struct {
	theirs *theirs
	aws    *gluetest.Server
	away   atomic.Bool
	// left has the metadata file of each table in their catalog that no topic uses. It must not change.
	left map[string]string
}

// openOtherCatalogs returns catalogs that lose every third reply to a change of a table.
func openOtherCatalogs(w *moveWorld) *otherCatalogs {
	o := &otherCatalogs{theirs: newTheirs(w.t), aws: gluetest.New(w.t), left: map[string]string{}}
	w.prefix = "/ours" // both stores have a bucket of the same name
	var commits, updates atomic.Int64
	o.theirs.way.set(func(r *http.Request) mishap {
		switch {
		case o.away.Load():
			return busy
		case r.Method == http.MethodPost && strings.Contains(r.URL.Path, "/tables/") && commits.Add(1)%3 == 0:
			return lost
		}
		return pass
	})
	o.aws.SetFault(func(operation string) gluetest.Fault {
		switch {
		case o.away.Load():
			return gluetest.Denied
		case operation != "GetTable" && updates.Add(1)%3 == 0:
			return gluetest.LostReply
		}
		return gluetest.None
	})
	return o
}

func (r *together) withOtherCatalogs(cfg Config) Config {
	if r.others == nil {
		return cfg
	}
	cfg.ExternalCatalogs = external.Entries{{Name: "theirs", URI: r.others.theirs.way.URL, Namespaces: []string{"*"}}}
	return withGlue(r.t, cfg, r.others.aws)
}

// lakeNamespace has one level, as Glue requires.
const lakeNamespace = "lake"

// createElsewhere creates a topic whose table is external or published.
func (r *together) createElsewhere() bool {
	if len(r.topics) >= 4 {
		return false
	}
	r.createAs(r.newName(), &topicModel{namespace: lakeNamespace, elsewhere: oneOf(r, topicconfig.TableCatalog, topicconfig.TablePublish)})
	return true
}

// catalogOf has the value of each property that names another catalog.
var catalogOf = map[string]string{topicconfig.TableCatalog: "theirs", topicconfig.TablePublish: "aws"}

func isExternal(t *topicModel) bool { return t.elsewhere == topicconfig.TableCatalog }

// moveOut gives a topic with a table in the cluster's catalog a new one in theirs.
func (r *together) moveOut() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.namespace != "" && t.namespace != autoNamespace && !isExternal(t) })
	if t == nil {
		return false
	}
	r.say("move the table of %s to their catalog", name)
	r.source.setProps(name, map[string]string{topicconfig.TableCatalog: "theirs", topicconfig.TablePublish: ""})
	t.elsewhere = topicconfig.TableCatalog
	r.rebuild(t)
	return true
}

func (r *together) switchPublication() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.namespace == lakeNamespace && !isExternal(t) })
	if t == nil {
		return false
	}
	if t.elsewhere == "" {
		t.elsewhere = topicconfig.TablePublish
	} else {
		t.elsewhere = ""
	}
	r.say("publish %s to %q", name, catalogOf[t.elsewhere])
	r.source.setProps(name, map[string]string{topicconfig.TablePublish: catalogOf[t.elsewhere]})
	return true
}

// outage takes the catalogs away while a topic gets records, and an operator takes another step.
func (r *together) outage() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.elsewhere != "" })
	if t == nil {
		return false
	}
	r.say("produce to %s while the catalogs are away", name)
	r.others.away.Store(true)
	r.append(name, t)
	r.source.flush()
	oneOf(r, r.kill, r.restore, r.restoreAt, r.promote, r.moveBucket, r.drill)()
	r.say("the catalogs are back")
	r.others.away.Store(false)
	return true
}

// rebuild gives an external table the rows of a new one, which begins at the start of the log.
func (r *together) rebuild(t *topicModel) {
	if !isExternal(t) {
		return
	}
	t.rows = nil
	for offset := t.start; offset < len(t.values); offset++ {
		if r.upserts == "" || offset+4 >= len(t.values) {
			t.rows = append(t.rows, offset)
		}
	}
}

// checkOtherCatalogs compares both with the model.
func (r *together) checkOtherCatalogs() {
	if r.others == nil {
		return
	}
	used := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(r.topics)) {
		switch t := r.topics[name]; {
		case isExternal(t):
			r.eventually("their catalog has the table of "+name, func() error { return r.compareExternal(name, t, used) })
		case t.namespace != lakeNamespace:
			continue
		}
		r.eventually("Glue matches the table of "+name, func() error { return r.comparePublished(name, r.topics[name]) })
	}
	all := r.others.theirs.tables.Catalog()
	for _, namespace := range []string{"topics", lakeNamespace} {
		idents, _ := all.ListTables(r.t.Context(), catalog.Namespace{namespace}) // it may not exist yet
		for _, ident := range idents {
			table, err := all.LoadTable(r.t.Context(), ident)
			r.must(err)
			name := ident.String()
			if r.others.left[name] != "" && (used[name] || r.others.left[name] != table.MetadataLocation) {
				r.t.Fatalf("table %s was left, and is changed or used again", name)
			}
			if !used[name] && !columns.OfDeadLetters(table.Metadata.Schemas()) {
				r.others.left[name] = table.MetadataLocation
			}
		}
	}
}

// compareExternal reads a table as an engine of their catalog does, and adds its name to used.
func (r *together) compareExternal(name string, t *topicModel, used map[string]bool) error {
	r.source.freshen(name)
	theirs := r.others.theirs
	table, err := commit.FindExternal(r.t.Context(), theirs.tables.Catalog(), tables.Ident(name, t.namespace), t.id)
	if err != nil {
		return err
	}
	offsets, err := snapshot.ParseOffsets(table.Metadata.Properties()[snapshot.PropertyOffsets])
	if now := uint64(r.source.bucket.Layout().Incarnation); err != nil || offsets.Owner.Incarnation != now {
		return fmt.Errorf("%s has the offsets %s, and is not fenced for incarnation %d: %w", table.Ident, offsets, now, err)
	}
	if err := r.compareRows(scan.At(theirs.tableFiles(), table.Ident, table.Metadata), t); err != nil {
		return err
	}
	used[table.Ident.String()] = true
	return nil
}

// comparePublished reads a table through the pointer in Glue, if it must have one.
func (r *together) comparePublished(name string, t *topicModel) error {
	inGlue := glue.NameOf(tables.Ident(name, t.namespace)).String()
	entry := r.others.aws.Parameters(inGlue)
	own := entry["tidewater.topic"] == t.id.String()
	switch {
	case t.elsewhere != topicconfig.TablePublish:
		return unless(!own, "it has a table that is not published")
	case entry == nil:
		return errors.New("it has no table")
	case !own: // as the remedy in the cluster's status says
		r.others.aws.Delete(inGlue)
		return errors.New("it has the table of an earlier topic with this name")
	}
	if now := fmt.Sprint(r.source.bucket.Layout().Incarnation); entry["tidewater.incarnation"] != now {
		return fmt.Errorf("it has %v, want incarnation %s", entry, now)
	}
	// The files of the bucket in use refuse a pointer into the old one.
	text, err := r.source.tableFiles().Read(r.t.Context(), entry[glue.MetadataLocation])
	if err != nil {
		return err
	}
	meta, err := tablefile.Metadata(text)
	if err != nil {
		return err
	}
	return r.compareRows(scan.At(r.source.tableFiles(), catalog.Ident{}, meta), t)
}

// compareRows also finds a row that is there twice.
func (r *together) compareRows(table *scan.Table, t *topicModel) error {
	var rows []int
	err := table.Offsets(r.t.Context(), scan.Between(0, 0, 1<<40), func(_ string, _ int32, offset int64) error {
		rows = append(rows, int(offset))
		return nil
	})
	slices.Sort(rows)
	return cmp.Or(err, unless(slices.Equal(rows, t.rows), fmt.Sprintf("%s has the rows %v, want %v", table.Ident, rows, t.rows)))
}
