package policy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/internal/topicconfig"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

func TestSchemaMustBeOfTheSubject(t *testing.T) {
	w := newWorld(t)
	byTopic := w.register(language.Avro, avroSchema, "t-value")
	byRecord := w.register(language.Protobuf, protobufSchema, "shop.Order")
	byBoth := w.register(language.JSON, `{"title":"Order"}`, "t-Order", "t-key")
	values := map[topicconfig.Strategy]string{
		topicconfig.TopicName: byTopic + secret, topicconfig.RecordName: byRecord + secondMessage + secret, topicconfig.TopicRecordName: byBoth + secret,
	}
	for strategy := range values {
		p := w.policy(topicconfig.PolicyValueSchema, "true", topicconfig.PolicyValueStrategy, string(strategy))
		for fits, value := range values {
			w.want(p, valued(value), map[bool]string{false: "value schema: the value names a schema that is not registered under"}[fits == strategy])
		}
		w.want(p, valued(byRecord+"\x00"), "not registered under")
		w.want(p, valued(secret), "does not name a schema")
		w.want(p, valued("\x00"+secret), "the registry does not have")
		w.want(p, record.Record{Key: []byte(secret)}, "")
	}
	keys := w.policy("redpanda.key.schema.id.validation", "true", topicconfig.PolicyPayload, "true")
	w.want(keys, record.Record{Key: []byte(byBoth + "1")}, "")
	w.want(keys, record.Record{Key: []byte(byBoth + secret)}, "payload: the key is not JSON")
	w.want(keys, record.Record{Key: []byte(byTopic)}, "key schema: the key names a schema that is not registered under the subject t-key")
	w.want(keys, record.Record{}, "")
}

func TestPolicyRevealsNoForeignSchema(t *testing.T) {
	w := newWorld(t)
	own := w.register(language.JSON, `{}`, "t-value")
	ofKeys := w.register(language.JSON, `{}`, "t-key")
	foreign := w.register(language.JSON, `{"title":"`+secret+`"}`, "other-value")
	const missing, value, refusal = "\x00\x00\x00\x00\x09", `{"n":1}`, "needs Read on the topic _schemas"
	for _, p := range []*Policy{w.masks("card: remove"), w.policy(topicconfig.PolicyPayload, "true"), w.policy(topicconfig.PolicyRules, "n: has(value.n)")} {
		w.request.Access = HiddenNames
		w.want(p, valued(foreign+value), "") // the schema is now in the cache
		w.request.Access = TopicSchemas
		for prefix, want := range map[string]string{"": "", own: "", foreign: refusal, missing: refusal} {
			w.want(p, valued(prefix+value), want)
		}
	}
	keys := w.policy(topicconfig.PolicyKeySchema, "true")
	w.want(keys, record.Record{Key: []byte(ofKeys + value)}, "")
	w.want(keys, record.Record{Key: []byte(foreign + value)}, refusal)

	w.request.Access = HiddenNames
	byName := w.policy(topicconfig.PolicyValueSchema, "true", topicconfig.PolicyValueStrategy, string(topicconfig.RecordName))
	w.want(byName, valued(foreign+value), "the subject that RecordNameStrategy chooses")
}

func TestPayloadMustFitItsSchema(t *testing.T) {
	w := newWorld(t)
	p := w.policy(topicconfig.PolicyPayload, "true")
	id := w.register(language.JSON, `{"properties":{"n":{"minimum":0},"s":{"pattern":"^a+$"},"look":{"pattern":"(?!x)"}}}`)
	// Each level tries the next one twice.
	levels := `"40":{"type":"string"}`
	for i := range 40 {
		levels += fmt.Sprintf(`,"%d":{"anyOf":[{"$ref":"#/definitions/%d"},{"$ref":"#/definitions/%[2]d"}]}`, i, i+1)
	}
	hostile := w.register(language.JSON, `{"$ref":"#/definitions/0","definitions":{`+levels+`}}`)
	for value, refusal := range map[string]string{
		`{"n":-1}`: "", secret: "is not JSON", id + `{"n":1,"s":"aa"}`: "", id + `{"n":-1}`: "does not fit", id + `{"s":"` + secret + `"}`: "does not fit",
		id + `{"n":-1,"\u006e":1}`: "two fields", id + `{"n":1e999999999}`: "too much work", id + `{"look":""}`: "RE2", hostile + `1`: "too much work",
		w.register(language.Avro, avroSchema) + secret: "does not fit its Avro schema", w.register(language.Avro, "{") + "1": "is invalid",
	} {
		w.want(p, valued(value), refusal)
	}
}

func TestRules(t *testing.T) {
	w := newWorld(t)
	var many []string
	for i := range 3000 {
		many = append(many, fmt.Sprintf(`"f%d":%[1]d`, i))
	}
	r := record.Record{Key: []byte("k"), Headers: []record.Header{{Key: "h", Value: []byte("old")}, {Key: "h", Value: []byte("new")}},
		Value: []byte(`{"n":2,"x":1.5,"big":1e30,"s":"a\nb","card":"` + secret + `","l":[1,{"a":null}],"o":{"t":true},` +
			`"many":{` + strings.Join(many, ",") + `}}`)}
	const failed = "cannot be evaluated"
	for expression, refusal := range map[string]string{
		`value.n > 1.5 && value.x > 1 && value.n % 2 == 0 && value.big > 1 && value.s == "a\nb" && value.o.t`: "",
		`value.l == [1, {"a": null}] && {"t": true} == value.o && size(value.o) == 1 && 1 in value.l`:         "",
		`value.many.f7 == 7 && !has(value.none) && "o" in value && value.o.all(k, k == "t")`:                  "",
		`key == "k" && headers.h == "new" && type(value) == map && type(value.l + [1]) == list`:               "",

		`value.n > 2`: "rule r: is false", `value[value.card]`: failed, `int(value.card) > 0`: failed, `value.n`: failed,
		`value.none > 0`: "the field none is missing",
		`value.many.all(a, value.many.all(b, a != ""))`: "too much work", `value.many.all(a, [value] == [value])`: "too much work",
	} {
		w.want(w.policy(topicconfig.PolicyRules, "r: "+expression), r, refusal)
	}
	p := w.policy(topicconfig.PolicyRules, "positive: value.n > 0; keyed: key != null")
	w.want(p, record.Record{Key: []byte("tombstone")}, "")
	w.want(p, record.Record{}, "rule keyed: is false")
	w.want(p, valued(`{"n":1,"n":-1}`), "rule positive: the value has two fields")
	w.want(p, valued(`{`+strings.Join(many, ",")+`,"n":1,"n":-1}`), "rule positive: the value has two fields")
	w.want(p, valued(secret), "rule positive: the value is not JSON")
	for _, expression := range []string{"value.", "other > 0", "1 + 1", `key.matches("(")`, "value.all(a, a.all(b, b.all(c, true)))",
		"value.map(a, [a, a]).map(a, [a, a]).map(a, [a, a]) == []"} {
		if _, err := compileProperties("t", topicconfig.PolicyTrialRules, "r: "+expression); !errors.As(err, new(topicconfig.Fault)) {
			t.Errorf("%s: %v", expression, err)
		}
	}
}

// Go's and Microsoft's JSON readers take "N" for "n", so a rule for n must not pass it unchecked.
func TestRuleIsNotEvadedByCase(t *testing.T) {
	w := newWorld(t)
	many := ""
	for i := range fewFields {
		many += fmt.Sprintf(`"f%d":0,`, i)
	}
	const twin = "differs only in case"
	for _, c := range [][3]string{
		{`value.n > 0`, `{"n":1,"N":-1}`, twin}, {`value.n > 0`, `{` + many + `"n":1,"N":-1}`, twin},
		{`!has(value.o.n) || value.o.n > 0`, `{"o":{"N":-1}}`, twin},
		{`value.n > 0`, `{"n":1,"e":1,"E":1}`, ""}, {`value["n"] > 0`, `{"n":1,"N":-1}`, ""},
		{`value.all(k, value[k] > 0)`, `{"n":1,"N":1}`, ""},
	} {
		w.want(w.policy(topicconfig.PolicyRules, "r: "+c[0]), valued(c[1]), c[2])
	}
	id := w.register(language.Avro, `{"type":"record","name":"r","fields":[{"name":"n","type":"int"},{"name":"N","type":"int"}]}`)
	w.want(w.policy(topicconfig.PolicyRules, "r: value.n > 0"), valued(id+avroOf(1, -1)), "")
}

func TestRefusalNamesRecordsAndRules(t *testing.T) {
	w := newWorld(t)
	rules := []string{topicconfig.PolicyRules, "positive: value.n > 0; small: value.n < 9", topicconfig.PolicyTrialRules, "even: value.n % 2 == 0"}
	b := batchOf(t, record.LZ4, valued(`{"n":1}`), valued(`{"n":0}`), valued(`{"n":2}`), valued(`{"n":10}`))
	p := w.policy(rules...)
	_, err := w.apply(p, b)
	var refused *logio.BatchError
	if !errors.As(err, &refused) || !errors.Is(err, logio.ErrInvalidRecord) ||
		fmt.Sprint(refused.Records, refused.Reasons) != "[1 3] [rule positive: is false rule small: is false]" {
		t.Errorf("got %#v", err)
	}
	if got := fmt.Sprint(p.Records(), p.Violations()); got != "4 [{rule positive true 1} {rule small true 1} {trial rule even false 1}]" {
		t.Errorf("counted %s", got)
	}

	p = w.policy(append(rules, topicconfig.PolicyMode, "count")...)
	if got, err := w.apply(p, b); err != nil || &got[0] != &b[0] || len(p.Violations()) != 3 || p.Violations()[0].Refused {
		t.Errorf("mode count: %v, %v", err, p.Violations())
	}
	p = w.policy(append(rules, topicconfig.PolicyMode, "count", topicconfig.PolicyMasks, "n: remove")...)
	if got := w.stored(p, `{"n":0}`); got != `{}` {
		t.Errorf("mode count skips the mask: %s", got)
	}
	w.want(p, valued(secret), "mask: the value is not JSON")
}

func TestRegistryOutageIsRetriable(t *testing.T) {
	w := newWorld(t)
	known, unknown := w.register(language.JSON, "{}", "t-value")+"{}", w.register(language.JSON, "{}", "t-value")+"{}"
	ids := w.policy(topicconfig.PolicyValueSchema, "true")
	w.want(ids, valued(known), "")
	if w.want(ids, valued(known), ""); w.asked.Load() != 2 {
		t.Errorf("%d requests", w.asked.Load())
	}
	w.down, w.now = true, w.now.Add(2*serde.FreshFor)
	w.want(ids, valued(known), "")
	for _, p := range []*Policy{ids, w.masks("a: remove"), w.policy(topicconfig.PolicyRules, "r: has(value.a)")} {
		if _, err := w.store(p, valued(unknown)); !errors.Is(err, logio.ErrNotChecked) || len(p.Violations()) > 0 {
			t.Errorf("got %v, %v", err, p.Violations())
		}
	}
	w.want(w.policy(topicconfig.PolicyValueSchema, "true", topicconfig.PolicyMode, "count"), valued(unknown), "")
	w.want(w.policy(topicconfig.PolicyRules, "r: key == null", topicconfig.PolicyTrialRules, "r: has(value.a)"), valued(unknown), "")

	w.down, w.now = false, w.now.Add(2*serde.FreshFor)
	w.want(ids, valued(unknown), "")
	w.subjects[0] = nil
	w.want(ids, valued(known), "not registered")
	w.subjects[0] = []string{"t-value"}
	w.want(ids, valued(known), "")
}

func TestFailedRequestPausesOnlyItsTopic(t *testing.T) {
	w := newWorld(t)
	value := valued(w.register(language.JSON, "{}", "t-value") + "{}")
	paused := w.policy(topicconfig.PolicyValueSchema, "true")
	for _, w.down = range []bool{true, false} {
		if _, err := w.store(paused, value); !errors.Is(err, logio.ErrNotChecked) {
			t.Errorf("outage: %v, got %v", w.down, err)
		}
	}
	w.want(w.policy(topicconfig.PolicyValueSchema, "true"), value, "")
}

// Consumers differ in which header they read, so all must be equal.
func TestSchemaHeadersMustAgree(t *testing.T) {
	w := newWorld(t)
	own, foreign := []byte(w.register(language.JSON, "{}", "t-key", "t-value")), []byte(w.register(language.JSON, "{}"))
	for name, property := range map[string]string{serde.KeyHeader: topicconfig.PolicyKeySchema, serde.ValueHeader: topicconfig.PolicyValueSchema} {
		with := func(first, last []byte) record.Record {
			return record.Record{Key: []byte("{}"), Value: []byte("{}"), Headers: []record.Header{{Key: name, Value: first}, {Key: name, Value: last}}}
		}
		p := w.policy(property, "true")
		w.want(p, with(own, own), "")
		for _, r := range []record.Record{with(foreign, own), with(nil, own), with(own, nil)} {
			w.want(p, r, "headers that differ")
		}
	}
}

// An id gets another schema, in which the fields have changed places.
func TestMaskFollowsAReusedID(t *testing.T) {
	const text = `{"type":"record","name":"r","fields":[{"name":%q,"type":"string"},{"name":%q,"type":"string"}]}`
	w := newWorld(t)
	id, cache, p := w.register(language.Avro, fmt.Sprintf(text, "note", "card")), w.checker.cfg.Schemas, w.masks(`card: replace "*"`)
	if _, err := cache.Load(t.Context(), w.answer, serde.Ref{ID: 1}); err != nil {
		t.Fatal(err)
	}
	w.schemas[0].Text = fmt.Sprintf(text, "card", "note")
	if got := w.stored(p, id+avroOf(secret, "x")); strings.Contains(got, secret) {
		t.Error("the mask trusts the answer that another feature got")
	}
	w.schemas[0].Text = fmt.Sprintf(text, "note", "card")
	for _, w.down = range []bool{false, true} {
		cache.Expire()
		if got := w.stored(p, id+avroOf("x", secret)); strings.Contains(got, secret) {
			t.Errorf("the mask uses the old schema; outage: %v", w.down)
		}
	}
}

func TestLargeBatchesAreRefused(t *testing.T) {
	w := newWorld(t)
	bomb := batchOf(t, record.Zstd, valued(strings.Repeat(" ", bodyBytesMax)+"{}"))
	if _, err := w.apply(w.masks("a: remove"), bomb); !errors.Is(err, logio.ErrTooLarge) {
		t.Errorf("got %v", err)
	}
	if _, err := w.apply(w.policy(topicconfig.PolicyTrialRules, "r: true"), bomb); err != nil {
		t.Errorf("a trial rule refuses: %v", err)
	}
	grows, zeros := w.masks(`a: replace "`+strings.Repeat("x", 400)+`"`), func(n int) record.Record {
		return valued(`{"a":[` + strings.Repeat("0,", n) + `0]}`)
	}
	w.want(grows, zeros(30_000), "too large with the masks")
	if _, err := w.apply(grows, batchOf(t, record.None, zeros(15_000), zeros(15_000))); !errors.Is(err, logio.ErrTooLarge) {
		t.Errorf("got %v", err)
	}
	if used := w.checker.memory.Used(); used != 0 || w.checker.turns.Used() != 0 {
		t.Errorf("%d bytes and %d turns are left", used, w.checker.turns.Used())
	}
}

// One client has many large batches, and those in work do not end.
func TestSlowClientDelaysOnlyItself(t *testing.T) {
	w := newWorld(t)
	p := w.policy(topicconfig.PolicyPayload, "true")
	slow := Request{Batch: batchOf(t, record.None, valued(w.register(language.JSON, "{}")+strings.Repeat(" ", 6<<20)+"{}"))}
	slow.Client.Address = netip.MustParseAddr("10.0.0.1")
	inWork, release := make(chan struct{}, 1000), make(chan struct{})
	w.onAsk = func() { inWork <- struct{}{}; <-release }
	ctx, cancel := context.WithCancel(t.Context())
	var batches sync.WaitGroup
	for range 4 * runtime.GOMAXPROCS(0) {
		batches.Go(func() { w.checker.Apply(ctx, p, slow) })
	}
	<-inWork
	w.want(p, valued("{}"), "")
	cancel()
	close(release)
	batches.Wait()
}

// No bytes in place of the records cause a panic, and the result is a valid batch of as many.
func FuzzBatch(f *testing.F) {
	w := newWorld(f)
	id := w.register(language.Avro, avroSchema, "t-value")
	seed := batchOf(f, record.None, valued(`{"card":1}`), record.Record{Value: []byte(id + avroOrder(0)), Headers: []record.Header{{Key: "h"}}})
	f.Add([]byte(seed[record.HeaderBytes:]))
	p := w.policy(topicconfig.PolicyMasks, avroMasks, topicconfig.PolicyTrialRules, "r: value.users[0] != headers || key == value.card")
	f.Fuzz(testalloc.Bounded(func(t *testing.T, body []byte) {
		w.t = t
		in, _ := seed.WithBody(body, record.None)
		out, err := w.apply(p, in)
		if err != nil {
			return
		}
		var r record.Reader
		if n := len(slices.Collect(r.Records(out))); out.Check() != nil || r.Err() != nil || n != 2 {
			t.Fatalf("%d records: %v", n, r.Err())
		}
	}))
}

// How many values of 300 bytes does one core check or mask in a second?
func BenchmarkApply(b *testing.B) {
	w := newWorld(b)
	value := `{"id":123456,"amount":12.5,"currency":"EUR","card":"4111111111111111","user":{"name":"Ada Lovelace","email":"ada@example.com"},` +
		`"items":[{"sku":"A-1","count":2},{"sku":"B-22","count":1}],"created":"2026-01-31T06:00:00Z","note":"` + strings.Repeat("x", 68) + `"}`
	batch := batchOf(b, record.None, slices.Repeat([]record.Record{valued(value)}, 200)...)
	for name, p := range map[string]*Policy{
		"payload": w.policy(topicconfig.PolicyPayload, "true"),
		"rules":   w.policy(topicconfig.PolicyRules, `a: value.amount > 0; b: value.currency in ["EUR", "USD"]; c: value.user.email.contains("@")`),
		"masks":   w.masks(`card: remove; user.name: replace "***"; user.email: hash`),
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := w.apply(p, batch); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(200*b.N)/b.Elapsed().Seconds(), "records/s")
		})
	}
}

func TestAddressesOfAUserShareTurns(t *testing.T) {
	w := newWorld(t)
	p := w.policy(topicconfig.PolicyPayload, "true")
	w.request.Client.User, w.request.Client.Address = "alice", netip.MustParseAddr("10.0.0.1")
	elsewhere := w.request.Client
	elsewhere.Address = netip.MustParseAddr("10.0.0.2")
	var during int64
	w.onAsk = func() { during = w.checker.userTurns.UsedBy(elsewhere) }
	w.want(p, valued(w.register(language.JSON, "{}")+"{}"), "")
	if after := w.checker.userTurns.Used(); during != 1 || after != 0 {
		t.Errorf("%d turns during the batch, and %d after it", during, after)
	}
}
