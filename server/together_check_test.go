package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	icetable "github.com/apache/iceberg-go/table"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/admin"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/iceberg/scan"
	"tidewater/internal/fetch"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema"
)

// togetherPatience is how long the clusters may take to match the model. A search over many seeds
// sets a shorter time than patience, so that a failing seed does not hold up the others.
func togetherPatience() time.Duration {
	if *togetherSeeds != "" {
		return time.Minute
	}
	return patience
}

// eventually waits until ok returns nil.
func (r *together) eventually(what string, ok func() error) {
	r.t.Helper()
	end := time.Now().Add(togetherPatience())
	until(r.t, what, func() error {
		err := ok()
		if err != nil && time.Now().After(end) {
			r.t.Fatalf("%s: %v", what, err)
		}
		return err
	})
}

// check compares both clusters and the bucket with the model.
func (r *together) check() {
	r.t.Helper()
	r.checkLink()
	r.eventually("the source matches the model", func() error { return r.compare(r.source, anyTopic) })
	r.source.flush()
	r.eventually("the replica matches the model", func() error { return r.compare(r.replica, isTiered) })
	for _, name := range slices.Sorted(maps.Keys(r.topics)) {
		t := r.topics[name]
		// Retention and compaction run only now and then, so look at what they would do.
		if s := r.source.settingsOf(name); s.Retention != topicconfig.Unlimited || s.RetentionBytes != topicconfig.Unlimited ||
			s.CleanupCompact != t.compacted {
			r.t.Fatalf("%s would lose records: %+v", name, s)
		}
		if p := r.source.settingsOf(name).Policy; p.On() != t.masked {
			r.t.Fatalf("%s has the policy %+v", name, p)
		}
		if epoch := r.source.epochOf(name, 0); epoch < r.epochs[name] {
			r.t.Fatalf("the leader epoch of %s has gone back from %d to %d", name, r.epochs[name], epoch)
		} else {
			r.epochs[name] = epoch
		}
		if t.namespace != "" && !isExternal(t) {
			r.eventually("the table of "+name+" matches the model", func() error { return r.compareTable(name, t) })
			r.eventually("the replica serves the table of "+name, func() error { return r.compareReplicaTable(name, t) })
		}
	}
	r.checkTransforms()
	r.checkProxies()
	r.checkShareLetters()
	r.checkViews(r.source)
	r.checkViews(r.replica)
	r.checkOtherCatalogs()
	for _, tag := range r.tags {
		r.eventually("the tag keeps its rows", func() error { return r.compareTag(tag) })
	}
	r.eventually("deleted records leave the bucket", r.compareBucket)
	r.eventually("the source has no problem", func() error {
		// After a bucket move, the brokers keep their old settings until they are replaced.
		problems := slices.DeleteFunc(r.source.adminCluster().Status(r.t.Context()).Problems, func(p admin.Problem) bool {
			return strings.Contains(p.Cause, "but this broker is configured with") ||
				strings.Contains(p.Cause, "the topic's records are in") ||
				r.upserts != "" && strings.Contains(p.Cause, "records that are dead letters") || // a step sends them on purpose
				r.upserts != "" && strings.HasSuffix(p.Cause, `: 1, in ["late.n" "late.n__string"]`) || // and their replay splits this field
				strings.Contains(p.Cause, "keys may be missing") // the model has shown that none are
		})
		return unless(len(problems) == 0, fmt.Sprint(problems))
	})
}

// compare compares the topics that a broker serves, their groups, and the schemas with the model.
func (r *together) compare(n *node, served func(*topicModel) bool) error {
	var have, want []string
	for _, t := range n.controller.View().Topics() {
		letters := t.Name == workersLetters && r.shareLetters != nil
		if _, output := r.transforms[t.Name]; !output && !letters && !t.Internal && t.Name != schema.Topic {
			have = append(have, t.Name)
		}
	}
	offsets := map[string]int{}
	for _, name := range slices.Sorted(maps.Keys(r.topics)) {
		if t := r.topics[name]; served(t) {
			if want = append(want, name); t.offset >= 0 {
				offsets[name] = t.offset
			}
			if err := r.compareLog(n, name, t); err != nil {
				return err
			}
		}
	}
	if !slices.Equal(have, want) {
		return fmt.Errorf("it has the topics %v, want %v", have, want)
	}
	got, err := r.offsetsOf(n, sourceGroup, want)
	if err != nil || !maps.Equal(got, offsets) {
		return fmt.Errorf("group %s has the offsets %v, want %v: %w", sourceGroup, got, offsets, err)
	}
	if n == r.replica {
		// The group may read records again. It must not skip any.
		got, err := r.offsetsOf(n, r.replicaGroup, want)
		for name, offset := range got {
			if read := r.readOnReplica(name); offset > read {
				err = fmt.Errorf("group %s is at offset %d of %s, and has read up to %d", r.replicaGroup, offset, name, read)
			}
		}
		if err != nil {
			return err
		}
	}
	return r.compareSchemas(n)
}

// readOnReplica returns the first offset of a topic whose record the replica's group has not read.
func (r *together) readOnReplica(name string) (offset int) {
	read, now := r.onReplica[name], r.topics[name]
	for read != nil && offset < min(len(read.values), len(now.values)) && read.values[offset] == now.values[offset] {
		offset++
	}
	return offset
}

// fresh returns a client that has not seen older topics or epochs. The caller closes it.
func (r *together) fresh(n *node) (*kgo.Client, context.Context, func()) {
	k, _ := openClient(r.t, n.KafkaAddr())
	ctx, stop := context.WithTimeout(r.t.Context(), 10*time.Second)
	return k, ctx, func() { stop(); k.Close() }
}

func (r *together) offsetsOf(n *node, group string, topics []string) (map[string]int, error) {
	k, ctx, done := r.fresh(n)
	defer done()
	got := map[string]int{}
	if len(topics) == 0 {
		return got, nil
	}
	all, err := kadm.NewClient(k).FetchOffsetsForTopics(ctx, group, topics...)
	all.Each(func(o kadm.OffsetResponse) {
		if o.At >= 0 && slices.Contains(topics, o.Topic) {
			got[o.Topic] = int(o.At)
		}
	})
	return got, errors.Join(err, all.Error())
}

// compareLog reads a log as a new consumer does.
func (r *together) compareLog(n *node, name string, t *topicModel) error {
	k, ctx, done := r.fresh(n)
	defer done()
	if there := n.controller.View().TopicByName(name); there == nil || there.ID != t.id {
		return fmt.Errorf("%s is %+v, want id %s", name, there, t.id)
	}
	log, err := fetch.Open(ctx, k, name)
	if err != nil {
		return err
	}
	o, err := log.Partitions[0].Offsets(ctx)
	if err != nil || int(o.LogStart) != t.start || int(o.HighWatermark) != len(t.values) {
		return fmt.Errorf("%s has the offsets from %d to %d, want %d to %d: %w", name, o.LogStart, o.HighWatermark, t.start, len(t.values), err)
	}
	got := map[int]string{}
	for at := o.LogStart; at < o.HighWatermark; {
		res, err := log.Partitions[0].Read(ctx, logio.ReadRequest{Offset: at, BytesMax: 1 << 20, MinOne: true})
		if err != nil || len(res.Batches) == 0 {
			return fmt.Errorf("%s has nothing at offset %d: %w", name, at, err)
		}
		for _, b := range res.Batches {
			var records record.Reader
			r.must(records.Reset(b, 0))
			for records.Next() {
				got[int(records.Record().Offset)] = string(records.Record().Value)
			}
			at = record.Batch(b).NextOffset()
		}
	}
	for offset := t.start; offset < len(t.values); offset++ {
		value, ok := got[offset]
		if replaced := offset+4 < len(t.values); value != t.values[offset] && (ok || !t.compacted || !replaced) {
			return fmt.Errorf("%s has %.200q at offset %d, want %.200q", name, value, offset, t.values[offset])
		}
	}
	return nil
}

func (r *together) compareSchemas(n *node) error {
	var subjects []string
	if err := askRegistry(n, http.MethodGet, "/subjects", "", &subjects); err != nil {
		return err
	}
	got := map[string]int{}
	for _, subject := range subjects {
		var version struct{ ID int }
		if err := askRegistry(n, http.MethodGet, "/subjects/"+subject+"/versions/1", "", &version); err != nil {
			return err
		}
		got[subject] = version.ID
	}
	return unless(maps.Equal(got, r.schemas), fmt.Sprintf("it has the schemas %v, want %v", got, r.schemas))
}

// rowsOf returns the offsets of a table's rows, sorted.
func (r *together) rowsOf(ident catalog.Ident, meta icetable.Metadata) (rows []int, err error) {
	err = scan.At(r.source.tableFiles(), ident, meta).Offsets(r.t.Context(), scan.Between(0, 0, 1<<40), func(_ string, _ int32, offset int64) error {
		rows = append(rows, int(offset))
		return nil
	})
	slices.Sort(rows)
	return rows, err
}

func (r *together) compareTable(name string, t *topicModel) error {
	r.source.freshen(name)
	table, err := r.source.tables.Catalog().LoadTable(r.t.Context(), tables.Ident(name, t.namespace))
	if err != nil {
		return err
	}
	rows, err := r.rowsOf(table.Ident, table.Metadata)
	if err != nil || !slices.Equal(rows, t.rows) {
		return fmt.Errorf("it has the rows %v, want %v: %w", rows, t.rows, err)
	}
	first := 0 // the first offset that has a row, unless an engine has deleted it
	if r.upserts != "" {
		first = max(len(t.values)-4, 0)
	}
	if len(t.rows) < len(t.values)-first {
		return nil // the comparison of values would report the deleted rows
	}
	r.source.client.PurgeTopicsFromClient(name)
	return r.source.agrees(name, int64(len(t.values)-max(t.start, first)))
}

// compareReplicaTable loads a table as an engine on the replica does.
func (r *together) compareReplicaTable(name string, t *topicModel) error {
	engine, err := rest.Open(r.t.Context(), rest.Config{URI: "http://" + r.replica.CatalogAddr(), Timeout: patience})
	if err != nil {
		return err
	}
	table, err := engine.LoadTable(r.t.Context(), tables.Ident(name, t.namespace))
	if err != nil {
		return err
	}
	rows, err := r.rowsOf(table.Ident, table.Metadata)
	return errors.Join(err, unless(slices.Equal(rows, t.rows), fmt.Sprintf("it has the rows %v, want %v", rows, t.rows)))
}

// compareTag finds a tag's table under whatever name it has by now.
func (r *together) compareTag(tag tagged) error {
	ctx, all := r.t.Context(), r.source.tables.Catalog()
	idents, err := all.ListTables(ctx, strings.Split(tag.namespace, "."))
	r.must(err)
	for _, ident := range idents {
		table, err := all.LoadTable(ctx, ident)
		if err != nil || table.Metadata.TableUUID().String() != tag.table {
			continue
		}
		snapshot := table.Metadata.SnapshotByName(tag.tag)
		if snapshot == nil {
			return fmt.Errorf("table %s has lost %s", ident, tag.tag)
		}
		b, err := icetable.MetadataBuilderFromBase(table.Metadata, "")
		r.must(err)
		r.must(b.SetSnapshotRef(icetable.MainBranch, snapshot.SnapshotID, icetable.BranchRef))
		then, err := b.Build()
		r.must(err)
		rows, err := r.rowsOf(ident, then)
		return errors.Join(err, unless(slices.Equal(rows, tag.rows), fmt.Sprintf("%s of %s has the rows %v, want %v", tag.tag, ident, rows, tag.rows)))
	}
	return fmt.Errorf("the table with %s is gone; there are %v", tag.tag, idents)
}

// compareBucket looks for deleted records. Tables stay by default, and the running cluster keeps
// its tail objects for at least a minute.
func (r *together) compareBucket() error {
	dir := r.dir
	if r.bucket == r.to {
		dir = strings.TrimPrefix(r.to, "file://")
	}
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || len(r.erased) == 0 || strings.Contains(path, "/warehouse/") ||
			strings.Contains(path, r.source.bucket.Layout().TailsPrefix()) {
			return nil // an error means that the object was deleted meanwhile
		}
		body, _ := os.ReadFile(path)
		return unless(!slices.ContainsFunc(r.erased, func(text string) bool { return strings.Contains(string(body), text) }), path+" has deleted records")
	})
}
