package main

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/loop"
	"tidewater/internal/objstore"
)

// writer is the attacker as a user of tables. It has all rights to the topics with the prefix
// writerPrefix, may read the topic victimTopic, and has an engine's key for the bucket. With that
// key it only adds files to its own tables.
type writer struct {
	*attack
	kafka *kgo.Client
	store objstore.Store
}

// tableAttack is one attack on the table at a path of the catalog, with these metadata.
type tableAttack func(w *writer, ctx context.Context, r *rand.Rand, table string, m *metadata)

var tableAttacks = []tableAttack{
	(*writer).takeFolder, (*writer).hostileList, (*writer).ownAncestor, (*writer).longNames,
	(*writer).otherOwner, (*writer).largeNamespace, (*writer).emptyChanges,
}

// writeTables makes one topic with a table after another, and attacks through each, until ctx ends.
func (a *attack) writeTables(ctx context.Context) error {
	client, err := a.client(attacker)
	if err != nil {
		return err
	}
	defer client.Close()
	store, err := a.bucket()
	if err != nil {
		return err
	}
	w := &writer{attack: a, kafka: client, store: store}
	// Each kind has a worker of its own, so that all reach the broker in a short run, too.
	var all sync.WaitGroup
	for kind, one := range tableAttacks {
		all.Go(func() {
			for round := 0; ctx.Err() == nil; round++ {
				r := rand.New(rand.NewPCG(a.seed, uint64(700+kind)<<32|uint64(round)))
				w.once(ctx, r, fmt.Sprintf("%st%d-%d", writerPrefix, kind, round), one)
			}
		})
	}
	all.Wait()
	return nil
}

// once makes a topic, attacks its table, and has the committer meet the result.
func (w *writer) once(ctx context.Context, r *rand.Rand, topic string, one tableAttack) {
	adm, configs := kadm.NewClient(w.kafka), tableConfigs()
	namespace := "topics"
	if r.IntN(8) == 0 {
		namespace = writerPrefix + "b.c.d.e" // too many levels
	}
	configs["tidewater.iceberg.namespace"] = &namespace
	if _, err := adm.CreateTopic(ctx, 1, 1, configs, topic); err != nil {
		_ = loop.Sleep(ctx, 200*time.Millisecond)
		return
	}
	table := tablePath(namespace, topic)
	if m, err := w.fill(ctx, w.kafka, attacker, topic, table); err == nil {
		one(w, ctx, r, table, m)
		w.written.Add(1)
	}
	w.kafka.Produce(ctx, &kgo.Record{Topic: topic, Value: []byte("next")}, nil)
	_ = loop.Sleep(ctx, 2*time.Second)
	// A change of the topic must not wait for its committer. Half of the topics stay.
	_, _ = adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: new("86400000")}}, topic) // the witness judges
	if r.IntN(2) == 0 {
		_, _ = adm.DeleteTopic(ctx, topic)
	}
}

// send sends a request to the catalog. The broker may refuse it: the witness judges the result.
func (w *writer) send(ctx context.Context, method, path string, body any) {
	_ = w.askCatalog(ctx, attacker, method, path, body, nil)
}

func (w *writer) commit(ctx context.Context, table string, updates ...object) {
	w.send(ctx, http.MethodPost, table, object{"requirements": []any{}, "updates": updates})
}

// newHead returns the updates that make a snapshot with the id 7 the head of main.
func newHead(m *metadata, parent int64, list string) []object {
	snapshot := object{"snapshot-id": 7, "parent-snapshot-id": parent, "sequence-number": m.Sequence + 1, "timestamp-ms": time.Now().UnixMilli(),
		"manifest-list": list, "summary": object{"operation": "append"}}
	return []object{{"action": "add-snapshot", "snapshot": snapshot}, {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": 7}}
}

// takeFolder tries to move tables into or onto the victim's folder, gives them the victim's files,
// and drops them with purge.
func (w *writer) takeFolder(ctx context.Context, _ *rand.Rand, table string, m *metadata) {
	victim, err := w.load(ctx, attacker, tablePath("topics", victimTopic))
	if err != nil {
		return
	}
	// The folder of this namespace would be that of the victim.
	inside := "topics." + path.Base(victim.Location)
	configs, topic := tableConfigs(), writerPrefix+"inside"
	configs["tidewater.iceberg.namespace"] = &inside
	_, _ = kadm.NewClient(w.kafka).CreateTopic(ctx, 1, 1, configs, topic) // it may exist
	tables := map[string]*metadata{table: m}
	if m, err := w.fill(ctx, w.kafka, attacker, topic, tablePath(inside, topic)); err == nil {
		tables[tablePath(inside, topic)] = m
	}
	for table, m := range tables {
		// The catalog refuses the victim's manifest list, but does not read a copy of it.
		w.commit(ctx, table, newHead(m, m.Current, victim.list())...)
		copied := m.Location + "/metadata/snap-7.avro"
		if list, err := w.store.Get(ctx, strings.TrimPrefix(victim.list(), bucketRoot), 0, -1); err == nil {
			_ = w.store.Put(ctx, strings.TrimPrefix(copied, bucketRoot), list) // a missing list is an attack, too
		}
		head := newHead(m, m.Current, copied)
		for _, location := range []string{victim.Location + "/data", victim.Location, m.Location + "/../" + path.Base(victim.Location)} {
			w.commit(ctx, table, append(head, object{"action": "set-location", "location": location})...)
		}
		w.commit(ctx, table, head...)
		w.send(ctx, http.MethodDelete, table+"?purgeRequested=true", nil)
	}
}

// hostileList commits a manifest list that takes gigabytes to decode.
func (w *writer) hostileList(ctx context.Context, r *rand.Rand, table string, m *metadata) {
	const entry = `{"type":"record","name":"manifest_file","fields":[{"name":"manifest_path","type":"string"},{"name":"x","type":%s}]}`
	var file []byte
	switch r.IntN(4) {
	case 0: // an array of countless values without bytes
		file = avroFile(fmt.Sprintf(entry, `{"type":"array","items":"null"}`), 1, append(binary.AppendVarint([]byte{0}, 1<<40), 0))
	case 1: // millions of entries that compress well
		file = avroFile(fmt.Sprintf(entry, `"null"`), 16<<20, make([]byte, 16<<20))
	default:
		file = avroFile(growingAvro(r), 0, nil)
	}
	list := m.Location + "/metadata/snap-7.avro"
	if w.store.Put(ctx, strings.TrimPrefix(list, bucketRoot), file) == nil {
		w.commit(ctx, table, newHead(m, m.Current, list)...)
	}
}

// avroFile returns an Avro file with one compressed block of so many records.
func avroFile(schema string, records int64, block []byte) []byte {
	var packed bytes.Buffer
	z, _ := flate.NewWriter(&packed, flate.BestSpeed) // the level is valid, and a buffer does not fail
	_, _ = z.Write(block)
	_ = z.Close()
	text := func(out []byte, s string) []byte { return append(binary.AppendVarint(out, int64(len(s))), s...) }
	out, sync := binary.AppendVarint([]byte("Obj\x01"), 2), make([]byte, 16)
	for _, s := range []string{"avro.schema", schema, "avro.codec", "deflate", ""} { // "" ends the header
		out = text(out, s)
	}
	return append(text(binary.AppendVarint(append(out, sync...), records), packed.String()), sync...)
}

func (w *writer) ownAncestor(ctx context.Context, _ *rand.Rand, table string, m *metadata) {
	w.commit(ctx, table, newHead(m, 7, m.list())...)
}

// longNames adds a schema in which the full names of the fields have up to 6 GB.
func (w *writer) longNames(ctx context.Context, r *rand.Rand, table string, _ *metadata) {
	fields := make([]object, 12_000)
	for i := range fields {
		fields[i] = object{"id": 1000 + i, "name": fmt.Sprint("f", i), "required": false, "type": "int"}
	}
	outer := object{"id": 999, "name": strings.Repeat("n", 500_000>>r.IntN(12)), "required": false, "type": object{"type": "struct", "fields": fields}}
	w.commit(ctx, table, object{"action": "add-schema", "schema": object{"type": "struct", "schema-id": 9, "fields": []object{outer}}})
}

// otherOwner gives its table the owner of the victim's, and the victim's its own.
func (w *writer) otherOwner(ctx context.Context, _ *rand.Rand, table string, m *metadata) {
	theirs := tablePath("topics", victimTopic)
	if victim, err := w.load(ctx, attacker, theirs); err == nil {
		w.commit(ctx, table, object{"action": "set-properties", "updates": victim.Properties})
		w.commit(ctx, theirs, object{"action": "set-properties", "updates": m.Properties})
		w.send(ctx, http.MethodDelete, theirs+"?purgeRequested=true", nil)
	}
}

func (w *writer) largeNamespace(ctx context.Context, r *rand.Rand, _ string, _ *metadata) {
	name, half := strings.TrimSuffix(writerPrefix, "."), strings.Repeat("x", 600<<10>>(5*r.IntN(2))) // the smaller size fits once
	w.send(ctx, http.MethodPost, "/v1/namespaces", object{"namespace": []string{name}, "properties": object{"a": half}})
	w.send(ctx, http.MethodPost, "/v1/namespaces/"+name+"/properties", object{"updates": object{fmt.Sprint(r.Int()): half}})
}

func (w *writer) emptyChanges(ctx context.Context, r *rand.Rand, _ string, _ *metadata) {
	w.send(ctx, http.MethodPost, "/v1/transactions/commit", object{"table-changes": make([]struct{}, 5_000_000>>r.IntN(6))})
}
