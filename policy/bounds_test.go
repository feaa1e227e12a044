package policy

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/internal/topicconfig"
	"tidewater/schema/language"
)

// allocated returns how many bytes a function allocates.
func allocated(run func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// A rule ends before it builds large texts, or begins a step that nothing can interrupt.
func TestRuleHasBoundedWork(t *testing.T) {
	w := newWorld(t)
	text := strings.Repeat("a", 200_000)
	r := valued(`{"s":"` + text + `","t":"` + text + `","l":[` + strings.Repeat("1,", 199) + `1]}`)
	const tooMuch = "too much work"
	for expression, refusal := range map[string]string{
		`size(value.s + value.t) == 400000 && value.s == value.t && value.s.matches("^a+$") && 1 in value.l + [2]`: "",
		`value.l.map(x, [x]) == value.l.map(x, [1]) && value.l != [] && [1] in [[1]] && "s" in value`:              "",

		`size(value.l.map(x, value.s + value.t)) > 0`:                        tooMuch,
		`size(value.l.map(x, bytes(value.s))) > 0`:                           tooMuch,
		`[value.l.map(x, value.s)].all(a, [a, a, a] == [a, a, a])`:           tooMuch,
		`[value.l.map(x, value.s)].all(a, [a, a, a] != [a, a, a] || true)`:   tooMuch,
		`[value.l.map(x, value.s)].all(a, value.t in a + a + a)`:             tooMuch,
		`[value.l.map(x, value.s)].all(a, {1: [a, a, a]} == {1: [a, a, a]})`: tooMuch,
		`value.s.contains(value.t)`:                                          tooMuch,
		`value.l.all(x, timestamp(value.s) > timestamp(0))`:                  "cannot be evaluated",
		`value.l.all(x, .duration(value.s) > duration("1s"))`:                "cannot be evaluated",
		`value.l.all(x, timestamp(0).getHours(value.s) == 0)`:                "cannot be evaluated",
		`value.s.contains("aa") && int(string(value.l[0])) == 1`:             "",
		`["+01:00"].all(z, timestamp(0).getHours(z) == 1)`:                   "",
		`value.s.matches("a{99}")`:                                           tooMuch,
		`matches(value.s, "a{99}")`:                                          tooMuch,
	} {
		p := w.policy(topicconfig.PolicyRules, "r: "+expression)
		var err error
		if n := allocated(func() { _, err = w.store(p, r) }); n > 16<<20 || (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
			t.Errorf("%s: %v, after %d bytes", expression, err, n)
		}
	}
}

// An expression is refused before it takes much memory.
func TestRuleIsCheapToCompile(t *testing.T) {
	if _, err := compileRule(`key.matches(r"^[\pL ]{1,64}$") && value.email.matches("^.{1,255}$")`); err != nil {
		t.Error(err)
	}
	for expression, want := range map[string]string{
		"size([1]" + strings.Repeat(".map(a, {a: a})", 12) + ") > 0": "levels of macros",
		`[1].map(a, {{a: a}: {a: a}}) == []`:                         "must be constants",
		`key.matches(r"^` + strings.Repeat(`\pL`, 100) + `$")`:       "patterns are too large",
		strings.Repeat(`key.matches("a{900}") || `, 3) + "true":      "patterns are too large",
		`key.matches("(` + strings.Repeat("a", 980) + `){1000}")`:    "patterns are too large",
		`value.s.matches(value.pattern)`:                             "must be a string in quotes",
		`.matches(value.s, value.pattern)`:                           "must be a string in quotes",
		`google.protobuf.ListValue{values: [value]} == []`:           "cannot build a message",
		`{b"a": 1} == value`:                                         "must be constants",
		`_in_(value, [value])`:                                       "no function _in_",
		`value.?a == 1`:                                              "unsupported syntax",
		`value.a = 1`:                                                "compare with ==",

		"value.map(x, [" + strings.Repeat("1,", builtItemsMax) + "x]) == []":          "items; put its constants",
		strings.Repeat("(true ? ", 20) + "key" + strings.Repeat(" : key)", 20) + ".a": "levels of conditions",
	} {
		var err error
		if n := allocated(func() { _, err = compileRule(expression) }); n > 32<<20 || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: %v, after %d bytes", expression, err, n)
		}
	}
	// Go can copy a class for each of its repetitions.
	if n := allocated(func() { compileRule(`key.matches(r"^\pL{900}$")`) }); n > 4<<20 {
		t.Errorf("a repeated class takes %d bytes", n)
	}
}

// Each condition makes the keys of one level of x have the type of its values, which doubles it.
func TestTypesOfARuleDoNotGrow(t *testing.T) {
	expression := `[[][0]].all(x, true`
	for path := "x"; len(expression) < 700; path += "[[][0]]" {
		expression += fmt.Sprintf(" && %s == {} && %[1]s[[][0]] in %[1]s", path)
	}
	parsed, err := parseRule(expression + ")")
	if err != nil {
		t.Fatal(err)
	}
	env, _ := environment()
	checked, issues := env.Check(parsed)
	if issues.Err() != nil {
		t.Fatal(issues.Err())
	}
	for _, inferred := range checked.NativeRep().TypeMap() {
		if len(inferred.String()) > 40 {
			t.Fatalf("a node has the type %s", inferred)
		}
	}
}

// A rule without further items in its macro still ends with its batch.
func TestComparisonsEndWithTheirBatch(t *testing.T) {
	p, err := compileRule(`[1].all(x, value == value)`)
	if err != nil {
		t.Fatal(err)
	}
	var d decoder
	if err := d.decode(t.Context(), typedPayload{data: []byte("[1]")}, nil); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.evaluate(ctx, &celVariables{decoder: &d}); err == nil || d.steps > 0 {
		t.Errorf("%v after %d steps", err, d.steps)
	}
}

// With masks and aliases, a value of a few bytes can take hours.
func TestDecodingEndsWithItsBatch(t *testing.T) {
	w := newWorld(t)
	id := w.register(language.Avro, `{"type":"array","items":{"type":"record","name":"r","fields":[{"name":"f","type":"null"}]}}`)
	ctx, cancel := context.WithCancel(t.Context())
	w.onAsk = cancel
	work := new(batchProcessor)
	p := w.masks("a: remove")
	m, _ := newMasker(p, nil, false)
	work.begin(ctx, p, w.checker.schemas, m)
	if err := work.value(&record.Record{Value: []byte(id + avroOf(10_000, 0))}); !errors.Is(err, context.Canceled) || len(work.decoder.nodes) > 100 {
		t.Errorf("%v after %d nodes", err, len(work.decoder.nodes))
	}
}

// A value is checked against any JSON Schema with little memory and stack.
func TestJSONSchemaHasBoundedWork(t *testing.T) {
	w := newWorld(t)
	p := w.policy(topicconfig.PolicyPayload, "true")
	list := func(n int, format string) string {
		var all []string
		for i := range n {
			all = append(all, strings.NewReplacer("THIS", fmt.Sprint(i), "NEXT", fmt.Sprint(i+1)).Replace(format))
		}
		return strings.Join(all, ",")
	}
	chain := func(n int, head, last string) string {
		return fmt.Sprintf(`{%s"$ref":"#/$defs/0","$defs":{%s,"%d":%s}}`, head, list(n, `"THIS":{"$ref":"#/$defs/NEXT"}`), n, last)
	}
	const newest = `"$schema":"https://json-schema.org/draft/2020-12/schema",`
	deep := strings.Repeat("[", 99) + strings.Repeat("]", 99)
	for i, c := range []struct{ schema, value, refusal string }{
		{chain(3, "", `{"items":{"$ref":"#"}}`), deep, ""},
		{chain(100, "", `{"items":{"$ref":"#"}}`), deep, "too much work"},
		{chain(200, newest+`"unevaluatedProperties":true,`, "{}"), "{" + list(10_000, `"THIS":0`) + "}", "too much work"},
		{`{"items":{"required":[` + list(2000, `"THIS"`) + `]}}`, "[" + list(2000, "{}") + "]", "does not fit"},
		{`{"items":{"anyOf":[` + list(1000, `{"enum":["THIS"]}`) + `,true]}}`, "[" + list(100, `""`) + "]", "too much work"},
		{`{"items":{"enum":[1,"a@b.c","x"],"format":"email"}}`, `[1.0,"a@b.c"]`, ""},
		{`{"items":{"enum":[1,"a@b.c","x"],"format":"email"}}`, `["x"]`, "does not fit"},
		{`{"properties":{"a":{"const":{"b":1}}}}`, `{"a":{"b":1}}`, ""},
		{`{"properties":{"a":{"const":{"b":1}}}}`, `{"a":{"b":2}}`, "does not fit"},
	} {
		id := w.register(language.JSON, c.schema)
		w.store(p, valued(id+"null")) // compiles it
		if n := allocated(func() { w.want(p, valued(id+c.value), c.refusal) }); n > 80<<20 {
			t.Errorf("case %d allocates %d bytes", i, n)
		}
	}
}

// The report of a cycle would repeat a long name for each $ref on the way to it.
func TestCycleInAJSONSchemaIsCheap(t *testing.T) {
	w := newWorld(t)
	p, name := w.policy(topicconfig.PolicyPayload, "true"), strings.Repeat(" ", 5000)
	id := w.register(language.JSON, `{"properties":{"`+name+`":{"$ref":"#"}},"dependencies":{"cycle":{"$ref":"#"}}}`)
	w.want(p, valued(id+"{}"), "")
	value := strings.Repeat(`{"`+name+`":`, 90) + `{"cycle":0}` + strings.Repeat("}", 90)
	if n := allocated(func() { w.want(p, valued(id+value), "does not fit") }); n > 32<<20 {
		t.Errorf("the check allocates %d bytes", n)
	}
}

// A message can have a name like a wrapper, and a default of a megabyte.
func TestMasksWriteNoDefaults(t *testing.T) {
	w := newWorld(t)
	value := w.register(language.Protobuf, `syntax = "proto2"; package google.protobuf;
		message M { repeated OwnValue items = 1; }
		message OwnValue { optional string value = 1 [default = "long"]; }`) + "\x00\x0a\x00"
	if got := w.stored(w.masks("items.other: remove"), value); got != value {
		t.Errorf("stored %q, want %q", got, value)
	}
}

// A user can create many topics with large rules. Only some of them stay compiled, and all apply.
func TestCompiledRulesShareALimit(t *testing.T) {
	w := newWorld(t)
	w.checker.programs = newPrograms(1 << 20)
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	w.want(w.policy(topicconfig.PolicyRules, "r: true"), valued("{}"), "")
	before := live()
	var policies []*Policy
	for i := range 60 {
		policies = append(policies, w.policy(topicconfig.PolicyRules, fmt.Sprintf(`r: value.n == %d || key.matches("a{999}") || key.matches("b{999}")`, i)))
		w.want(policies[i], valued(fmt.Sprintf(`{"n":%d}`, i)), "")
	}
	if grown := live() - before; grown > 2<<20 {
		t.Errorf("the policies hold %d bytes", grown)
	}
	if w.want(policies[0], valued(`{"n":1}`), "rule r"); policies[0].Records() != 2 {
		t.Errorf("the first policy has counted %d records", policies[0].Records())
	}
	runtime.KeepAlive(policies)
}

// Each level of JSON within strings grows by almost the limit, before the next level is read.
func TestEmbeddedDocumentsShareTheLimitOfGrowth(t *testing.T) {
	w := newWorld(t)
	p := w.masks(`a: replace "` + strings.Repeat("x", 480) + `"`)
	value := "[]"
	for range 9 {
		value = fmt.Sprintf("[%q,%q]", `{"a":[`+strings.Repeat("0,", 16_000)+`0]}`, value)
	}
	if n := allocated(func() { w.want(p, valued(value), "too large with the masks") }); n > 200<<20 {
		t.Errorf("the masks allocate %d bytes", n)
	}
}

// The check follows references by recursion. Each connection would keep that stack.
func TestCallerKeepsNoGrownStack(t *testing.T) {
	const callers, depth = 20, 60
	w := newWorld(t)
	p := w.policy(topicconfig.PolicyPayload, "true")
	chain := `"20":{"items":{"$ref":"#/definitions/0"}}`
	for i := range 20 {
		chain += fmt.Sprintf(`,"%d":{"$ref":"#/definitions/%d"}`, i, i+1)
	}
	id := w.register(language.JSON, `{"$ref":"#/definitions/0","definitions":{`+chain+`}}`)
	r := valued(id + strings.Repeat("[", depth) + strings.Repeat("]", depth))
	stored := make(chan error)
	kept := testalloc.KeptStack(func() {
		for range callers {
			go func() {
				_, err := w.store(p, r)
				stored <- err
				<-t.Context().Done()
			}()
			if err := <-stored; err != nil {
				t.Fatal(err)
			}
		}
	})
	if kept > callers<<18 {
		t.Errorf("%d callers keep %d KiB of stack", callers, kept>>10)
	}
}
