package policy

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/serde"
	"tidewater/security/keyring"
)

// secret is in the records of the tests, and must be in no result.
const secret = "4111-SECRET"

const (
	firstKey  = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	secondKey = "Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA="
)

// world is a Checker with a registry. The schema with id N is schemas[N-1], and its GUID begins
// with the byte N.
type world struct {
	t        testing.TB
	checker  *Checker
	schemas  []schema.Sources
	subjects [][]string
	request  Request // without a batch
	now      time.Time
	down     bool
	asked    atomic.Int32
	onAsk    func()
}

func newWorld(t testing.TB) *world {
	w := &world{t: t, now: time.Unix(1, 0), request: Request{Keys: ring(t, firstKey)}}
	now := func() time.Time { return w.now }
	w.checker = NewChecker(Config{Registry: w.answer, Memory: memory.New(memory.TotalMin, nil), Now: now, Schemas: serde.NewCache(now, serde.SchemaBytesMax),
		Panicked: func(stack []byte) { t.Errorf("panic: %s", stack) }})
	return w
}

func ring(t testing.TB, keys ...string) *keyring.Ring {
	r, err := keyring.Parse([]byte(strings.Join(keys, "\n")))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// register returns the bytes with which a value names the new schema.
func (w *world) register(l language.Name, text string, subjects ...string) string {
	w.schemas, w.subjects = append(w.schemas, schema.Sources{Language: l, Text: text}), append(w.subjects, subjects)
	return string(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(w.schemas))))
}

func (w *world) answer(_ context.Context, path string) (schema.Answer, error) {
	if w.asked.Add(1); w.onAsk != nil {
		w.onAsk()
	}
	if w.down {
		return schema.Answer{}, errors.New("down")
	}
	var id int
	if n, _ := fmt.Sscanf(path, "/schemas/ids/%d/", &id); n == 0 {
		fmt.Sscanf(path, "/schemas/guids/%2x", &id)
	}
	if id < 1 || id > len(w.schemas) {
		return schema.Answer{Status: 404}, nil
	}
	var answer any = w.schemas[id-1]
	if u, _ := url.Parse(path); strings.HasSuffix(u.Path, "/subjects") {
		answer = slices.DeleteFunc(slices.Clone(w.subjects[id-1]), func(s string) bool { return s != u.Query().Get("subject") })
	}
	body, err := json.Marshal(answer)
	return schema.Answer{Status: 200, Body: body}, err
}

// policy compiles names and values of properties, for the topic t.
func (w *world) policy(props ...string) *Policy {
	w.t.Helper()
	p, err := compileProperties("t", props...)
	if err != nil {
		w.t.Fatal(err)
	}
	return p
}

func compileProperties(topic string, props ...string) (*Policy, error) {
	named := map[string]string{}
	for pair := range slices.Chunk(props, 2) {
		named[pair[0]] = pair[1]
	}
	s, faults := topicconfig.Parse(named)
	if len(faults) > 0 {
		return nil, faults[0]
	}
	return Compile(topic, s.Policy)
}

func (w *world) masks(text string) *Policy { return w.policy(topicconfig.PolicyMasks, text) }

func batchOf(t testing.TB, codec record.Codec, records ...record.Record) record.Batch {
	b := record.Builder{Codec: codec, Producer: &record.Producer{ID: 7, Epoch: 1, Sequence: 3}}
	for i, r := range records {
		b.Add(int64(1000+i), r.Key, r.Value, r.Headers...)
	}
	out, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// apply fails the test if an error has the secret.
func (w *world) apply(p *Policy, b record.Batch) (record.Batch, error) {
	w.t.Helper()
	r := w.request
	r.Batch = b
	out, err := w.checker.Apply(context.Background(), p, r)
	if err != nil && strings.Contains(fmt.Sprintf("%v %#v", err, err), secret) {
		w.t.Errorf("the error has the secret: %v", err)
	}
	return out, err
}

// store returns the value that a record is stored with.
func (w *world) store(p *Policy, r record.Record) (string, error) {
	w.t.Helper()
	out, err := w.apply(p, batchOf(w.t, record.None, r))
	if err != nil {
		return "", err
	}
	var reader record.Reader
	if out.Check() != nil || reader.Reset(out, 0) != nil || !reader.Next() {
		w.t.Fatalf("the batch is broken: %x", out)
	}
	return string(reader.Record().Value), nil
}

func valued(value string) record.Record { return record.Record{Value: append([]byte{}, value...)} }

// stored returns the value that a value is stored as.
func (w *world) stored(p *Policy, value string) string {
	w.t.Helper()
	out, err := w.store(p, valued(value))
	if err != nil {
		w.t.Fatalf("%q is refused: %v", value, err)
	}
	return out
}

// want expects a record to be refused with a text, or to pass if that is empty.
func (w *world) want(p *Policy, r record.Record, refusal string) {
	w.t.Helper()
	if _, err := w.store(p, r); (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
		w.t.Errorf("key %q, value %.200q: got %v, want %q", r.Key, r.Value, err, refusal)
	}
}

// avroOf encodes strings and ints as Avro does, and copies bytes.
func avroOf(parts ...any) string {
	var b bytes.Buffer
	for _, part := range parts {
		switch part := part.(type) {
		case int:
			b.Write(binary.AppendVarint(nil, int64(part)))
		case string:
			b.WriteString(avroOf(len(part)) + part)
		case []byte:
			b.Write(part)
		}
	}
	return b.String()
}
