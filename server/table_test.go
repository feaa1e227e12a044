package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/verify"
	"tidewater/internal/fetch"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/test/testclient"
)

// fetched is a partition read through the Fetch API, as verify wants it.
type fetched struct {
	*fetch.Partition
	ctx context.Context
}

// Offsets implements translate.Source.
func (f fetched) Offsets() (logio.Offsets, error) { return f.Partition.Offsets(f.ctx) }

// agrees says whether a topic's table holds each of its records once, by
// offset and checksum, and has as many rows as told.
func (n *node) agrees(topic string, rows int64) error {
	ctx, stop := context.WithTimeout(n.t.Context(), patience)
	defer stop()
	log, err := fetch.Open(ctx, n.client, topic)
	if err != nil {
		return err
	}
	var sources []translate.Source
	for _, p := range log.Partitions {
		sources = append(sources, fetched{p, ctx})
	}
	ident, want, err := tables.Of(topic, n.controller.View().TopicByName(topic).Configs, n.schemas.Load)
	if err != nil {
		n.t.Fatal(err)
	}
	cfg, err := verify.Open(ctx, n.tables.Catalog(), n.tableFiles(), ident, want, sources)
	if err != nil {
		return err
	}
	report, err := verify.Run(ctx, cfg)
	if err != nil {
		return err
	}
	if !report.OK() {
		n.t.Fatalf("log and table of %s differ:\n%s", topic, report)
	}
	var found int64
	for _, p := range report.Partitions {
		found += p.Rows
	}
	if found != rows {
		return fmt.Errorf("table of %s has %d rows, want %d", topic, found, rows)
	}
	return nil
}

// pointer says whether a request writes a table's pointer in our catalog.
func pointer(r *http.Request) bool {
	return r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/warehouse/catalog/")
}

// Shows that a table catches up, with each record once, when the catalog was
// down, answered 409, or carried a commit out and lost the reply.
func TestTableCatchesUpAfterCatalogTrouble(t *testing.T) {
	for name, what := range map[string]mishap{"down": busy, "conflicts": clash, "lost replies": lost} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			n := openNode(t, w.config())
			n.topic("t", 1, withTable())
			n.fill("t", 0, 0, 10)
			until(t, "the first rows are there", func() error { return n.agrees("t", 10) })
			w.way.set(func(r *http.Request) mishap {
				if pointer(r) {
					return what
				}
				return pass
			})
			n.fill("t", 0, 10, 20)
			until(t, "a commit meets the trouble", func() error {
				if w.way.times(what) == 0 {
					return errors.New("none yet")
				}
				return nil
			})
			n.fill("t", 0, 20, 30)
			n.mustHold("t", 0, 30)
			w.way.set(nil)
			until(t, "the table catches up", func() error { return n.agrees("t", 30) })
		})
	}
}

// tableFiles are the tables' files.
func (n *node) tableFiles() tablefs.FS {
	bucket, _ := n.buckets.Pinned()
	return tablefs.FS{Store: n.bucket.Store(), Root: bucket.Where.Root()}
}

// measures waits for lines among the metrics.
func (n *node) measures(lines ...string) func() error {
	return func() error {
		_, text := n.ask("GET", "/metrics", "")
		for _, line := range lines {
			if !strings.Contains(text, "\n"+line+"\n") {
				return fmt.Errorf("no %s", line)
			}
		}
		return nil
	}
}

// Shows that the metrics say how far a table is behind its topic, and that it is
// because of an error, while the catalog is down; and that both end with it.
func TestTableLagIsMeasured(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, withTable())
	w.way.set(func(r *http.Request) mishap {
		if pointer(r) {
			return busy
		}
		return pass
	})
	n.fill("t", 0, 0, 10)
	until(t, "the table is behind", n.measures(`tidewater_table_lag_records{topic="t"} 10`, "tidewater_tables_failing 1"))
	w.way.set(nil)
	until(t, "the table catches up", n.measures(`tidewater_table_lag_records{topic="t"} 0`, "tidewater_tables_failing 0"))
}

// Shows that commits of others to the same table, through the REST API, cost
// no row and double none.
func TestTableSurvivesCommitsOfOthers(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, withTable())
	n.fill("t", 0, 0, 10)
	until(t, "the first rows are there", func() error { return n.agrees("t", 10) })
	c, err := rest.Open(t.Context(), rest.Config{URI: "http://" + n.CatalogAddr(), Timeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	ident := catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "t"}
	for i := range 20 {
		n.fill("t", 0, 10+10*i, 20+10*i)
		_, _, err := c.CommitTable(t.Context(), ident, nil, []icetable.Update{icetable.NewSetPropertiesUpdate(ice.Properties{"owner": fmt.Sprint(i)})})
		if err != nil && !errors.Is(err, catalog.ErrConflict) {
			t.Fatal(err)
		}
	}
	until(t, "the table catches up", func() error { return n.agrees("t", 210) })
	loaded, err := c.LoadTable(t.Context(), ident)
	if err != nil {
		t.Fatal(err)
	}
	if got := loaded.Metadata.Properties()["owner"]; got != "19" {
		t.Errorf("the other's property is %q", got)
	}
}

// Shows that a table which somebody rolled back stops, says what can be chosen, and goes on
// as a person says, whichever broker is told.
func TestRolledBackTableGoesOnAsChosen(t *testing.T) {
	w := newWorld(t)
	cfgs := threeOf(t, w.configIn)
	for i := range cfgs {
		cfgs[i].AdminAddr = "127.0.0.1:0"
	}
	ns := openNodes(t, cfgs)
	id := record.PartitionID{Topic: ns.topic(0, "t", 1, withTable())}
	cl := ns.client()
	more := func(n int) {
		t.Helper()
		for i := range n {
			if err := cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: fmt.Appendf(nil, "%d", i)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	more(10)
	owner := ns.leader(0, id)
	until(t, "the first rows are there", func() error { return owner.agrees("t", 10) })
	ident := catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "t"}
	first, err := owner.tables.Catalog().LoadTable(t.Context(), ident)
	if err != nil {
		t.Fatal(err)
	}
	more(10)
	until(t, "all rows are there", func() error { return owner.agrees("t", 20) })
	back := icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, first.Metadata.CurrentSnapshot().SnapshotID, icetable.BranchRef, 0, 0, 0)
	if _, _, err := owner.tables.Catalog().CommitTable(t.Context(), ident, nil, []icetable.Update{back}); err != nil {
		t.Fatal(err)
	}
	choose := func(n *node, choice string) string {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+n.AdminAddr()+"/v1/tables/topics.t/choice",
			strings.NewReader(`{"choice": "`+choice+`"}`))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		said, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(said)
	}
	other := ns.all[owner.cfg.NodeID%3]
	// On a busy machine a call between brokers may end too late, so it is made again.
	until(t, "the table asks what is meant", func() error {
		if said := choose(other, "neither"); !strings.Contains(said, "choose re-translate or accept") {
			return errors.New(said)
		}
		return nil
	})
	until(t, "the table takes the choice", func() error {
		if said := choose(other, "re-translate"); strings.Contains(said, "error") && !strings.Contains(said, "is not stopped") {
			return errors.New(said)
		}
		return nil
	})
	until(t, "all rows are there again", func() error { return owner.agrees("t", 20) })
	for _, n := range ns.all {
		until(t, "a table that goes on takes no choice", func() error {
			if said := choose(n, "accept"); !strings.Contains(said, "is not stopped") {
				return errors.New(said)
			}
			return nil
		})
	}
}

// Shows that a table holds what transactions committed and nothing of those that were
// aborted, and that a proof over the Fetch API, which names only where these begin,
// says the same.
func TestTableHoldsWhatIsCommitted(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.topic("t", 1, withTable())
	c, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID("t"))
	for i := range 9 {
		if err := testclient.Transact(t.Context(), c, "t", 1, fmt.Sprint(i), i%3 != 1); err != nil {
			t.Fatal(err)
		}
	}
	until(t, "what is committed is in the table", func() error { return n.agrees("t", 6) })
}

// A reader gets every record that was acked before it asked, also if they are more than one tail
// object holds.
func TestReaderGetsMoreThanATailObject(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	configs := withTable()
	configs["tidewater.iceberg.target.lag.ms"] = "3600000" // only readers have the table written
	until(t, "the bucket is in use", func() error { return n.bucket.UploadTail(t.Context()) })
	n.topic("t", 1, configs)
	until(t, "the table is written here", n.measures(`tidewater_table_dead_letters_total{topic="t"} 0`))
	const records = 24
	for range records {
		if p := n.produce("t", 0, batchOf(t, nil, make([]byte, 500<<10))); p.ErrorCode != 0 {
			t.Fatal(code(p.ErrorCode))
		}
	}
	n.freshen("t")
	if err := n.agrees("t", records); err != nil {
		t.Error(err)
	}
}

// A query arrives right after the first record of a new topic, before the broker has read the
// partition's manifest. The table has the record all the same.
func TestReaderOfANewTopicGetsItsFirstRecord(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	configs := withTable()
	configs["tidewater.iceberg.target.lag.ms"] = "3600000" // only readers have the table written
	until(t, "the bucket is in use", func() error { return n.bucket.UploadTail(t.Context()) })
	for _, topic := range []string{"a", "b", "c"} {
		n.topic(topic, 1, configs)
		until(t, "the table is written here", n.measures(`tidewater_table_dead_letters_total{topic="`+topic+`"} 0`))
		n.fill(topic, 0, 0, 1)
		n.freshen(topic)
		if err := n.agrees(topic, 1); err != nil {
			t.Error(err)
		}
	}
}

// freshen does what the catalog does for a query, with the patience of a test.
func (n *node) freshen(topic string) {
	n.t.Helper()
	ctx, stop := context.WithTimeout(n.t.Context(), patience)
	defer stop()
	if err := n.tables.Freshen(ctx, n.controller.View().TopicByName(topic), ""); err != nil {
		n.t.Fatal(err)
	}
}
