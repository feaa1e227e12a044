package guest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestScriptResults(t *testing.T) {
	g := started(t, []byte("const transform = record => eval(record.value)"))
	for expression, want := range map[string][]string{
		"undefined":             nil,
		"null":                  nil,
		"1 > 2 && record":       nil,
		"({value: {a: [1]}})":   {`{"a":[1]}`},
		"({value: 12})":         {"12"},
		"({value: '\\ud800ü'})": {"\ufffdü"},
		"[{value: 'a'}, null, , {value: new Uint8Array([0, 255, 1]).subarray(1)}, {value: new ArrayBuffer(1)}]": {"a", "\xff\x01", "\x00"},
		"({value: [record.offset, record.partition, record.timestamp, record.key]})":                            {"[0,3,1700000000123,null]"},
		"({value: [...toBytes(toText(new Uint8Array([195, 188, 255])))] + toText(toBytes('ü'))})":               {"195,188,255ü"},
		"({value: env})": {`{"COLOR":"blue","REDPANDA_INPUT_TOPIC":"in","REDPANDA_OUTPUT_TOPIC_0":"out","REDPANDA_OUTPUT_TOPIC_1":"other"}`},
		"({value: [typeof require, typeof process, typeof fetch, typeof setTimeout].every(t => t === 'undefined')})": {"true"},
		"({value: 1})\n//# sourceMappingURL=file:///missing":                                                         {"1"},
	} {
		if got := g.values(expression); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", expression, got, want)
		}
	}
	in := recordsOf("({topic: 'other', key: {}, value: null, headers: {a: [1, 'b'], c: undefined}})")
	out, _, _ := g.all(in)
	wantEqual(t, out, []Output{{Topic: 1, Record: Record{
		Key: []byte("{}"), Headers: []Header{{[]byte("a"), []byte("1")}, {[]byte("a"), []byte("b")}}, Timestamp: in[0].Timestamp,
	}}})
}

// The child survives these failures, so a bad record costs no new process.
func TestScriptMistakesAreExplained(t *testing.T) {
	g := started(t, onRecord("if (record.offset !== 1) return record\nreturn eval(record.value)"))
	child := g.child
	for expression, want := range map[string]string{
		"null.a":               "threw in line 3: TypeError: Cannot read property 'a'",
		"throw {code: 5}":      `{"code":5}`,
		"throw 'a\\n\\x1b[2J'": "a  [2J",
		"const e = new Error; e.toString = () => { throw e }; throw e": "a value without a text",
		"(function f() { f() })()":                                     "endless recursion",
		"'text'":                                                       "not a record",
		"[[record]]":                                                   "without a value",
		"({a: 1})":                                                     "without a value",
		"(async () => record)()":                                       "remove async",
		"({value: () => 1})":                                           "a function or a symbol",
		"({get value() { throw 'getter' }})":                           "getter",
		"const a = {}; a.a = a; ({value: a})":                          "circular",
		"({value: 1, headers: [1]})":                                   "headers that are not a plain object",
		"[record, {value: 1, topic: 'in'}]":                            `topic "in", which is not an output of the transform; add it, or write to out or other`,
		"({value: 1, headers: new Map([['a', 'b']])})":                 "headers that are not a plain object",
		"registry.schema(6)":                                           "Error: schema registry: no such schema",
		"registry.schema(2**32 + 7)":                                   "whole number",
		"registry.create('s', {type: 'XML'})":                          "AVRO, PROTOBUF, JSON",
		"registry.subject('s'.repeat(3 << 20))":                        "more than 2 MiB",
	} {
		out, done, err := g.all(recordsOf("a", expression, "c"))
		if wantFailure(t, err, want); done != 1 || len(out) != 1 || g.child != child {
			t.Errorf("%s: %d outputs of %d records; same child: %v", expression, len(out), done, g.child == child)
		}
	}
}

func TestScriptUsesTheRegistry(t *testing.T) {
	g := started(t, onRecord(`
		const found = registry.subject('s')
		registry.schema(7)
		return [found, registry.schema(7), registry.subject('s', 2).version, registry.create('t', found).id].map(value => ({value}))`))
	const schema = `{"id":7,"type":"JSON","schema":"{\"type\":\"object\"}","references":[{"name":"a.json","subject":"a","version":4}]`
	wantEqual(t, g.values("a"), []string{schema + `,"version":9}`, schema + "}", "2", "8"})
	wantEqual(t, g.registry.created, []Schema{testSchema})
	wantEqual(t, g.registry.calls, 3)
}

func TestScriptLogs(t *testing.T) {
	g := started(t, append([]byte("console.log('start', 1, {a: null})\n"),
		onRecord("console.error(new Error('a\\nb\\r'), record.value); console.log('ü'.repeat(5000))")...))
	g.values("\xff")
	wantEqual(t, g.lines, []string{`out: start 1 {"a":null}`, "err: Error: a", "err: b  \ufffd", "out: " + strings.Repeat("ü", lineBytesMax/2)})
}

func TestRandomNumbersDiffer(t *testing.T) {
	// The module replaces the value, which follows a null key and its own length.
	module := testModule{atSecond: invoke(fnRandom, atRecord+2, 8)}.assemble()
	for _, code := range [][]byte{onRecord("return {value: Math.random()}"), module} {
		if a, b := started(t, code).values("", "12345678"), started(t, code).values("", "12345678"); a[1] == b[1] {
			t.Errorf("two children both wrote %q", a[1])
		}
	}
}

func TestScriptsOfTheDocumentationWork(t *testing.T) {
	page, err := os.ReadFile("../../docs/transforms-code.md")
	if err != nil {
		t.Fatal(err)
	}
	const order = `{"card":"12345678","items":[{"sku":"a","price":5},{"sku":"b","price":50}]}`
	var got []string
	for _, block := range regexp.MustCompile("(?s)```js\n(.*?)```").FindAllSubmatch(page, -1) {
		p, in := programOf(block[1]), recordsOf(order, `{"test":true,"items":[]}`)
		p.Outputs[1], p.Env["LIMIT"] = "review", "10"
		if strings.Contains(string(p.Code), "toBytes") {
			in = recordsOf("\x00\x00\x00\x00\x07\xff")
		}
		g, err := tryStart(t, p)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(p.Code), "registry.decode") {
			g.host.Registry = listedSchemas{all: []Schema{{Definition: `{"type":"record","name":"R","fields":[{"name":"card","type":"string"}]}`}}}
			in = recordsOf("\x00\x00\x00\x00\x00\x084111")
		}
		out, _, err := g.all(in)
		for _, o := range out {
			got = append(got, fmt.Sprintf("%s %s %s %s %v", p.Outputs[o.Topic], o.Key, o.Value, o.Headers, err))
		}
	}
	wantEqual(t, got, []string{
		"out  " + strings.Replace(order, "1234", "****", 1) + " [] <nil>",
		`out a {"sku":"a","price":5} [] <nil>`, `review b {"sku":"b","price":50} [] <nil>`,
		"out  \x00\x00\x00\x00\x00\x08**** [] <nil>",
		"out  \x00\x00\x00\x00\x07\xff [{format JSON}] <nil>",
	})
}
