package guest

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twmb/avro"
)

// TestScriptsAgreeWithNode has found each of these kinds. The values are those of Node.js.
func TestScriptHasTheAnswersOfNode(t *testing.T) {
	g := started(t, append([]byte(answerScript), onRecord("return {value: answer(record.value)}")...))
	for expression, want := range map[string]string{
		`"José 12".replace(/\p{L}/gu, "*")`:                                    `"**** 12"`,
		`/^\p{Lu}/u.test("Abc")`:                                               `true`,
		`"2026-01".replace(/(?<y>\d+)-(?<m>\d+)/, "$<m>/$<y>")`:                `"01/2026"`,
		`JSON.parse('["\\ud83d", "\udcff"]')`:                                  `["\ud83d","\udcff"]`,
		`new Date("2026-01-31 12:00:00.123456-05")`:                            `"2026-01-31T17:00:00.123Z"`,
		`Date.parse("2026-00-12")`:                                             `"number NaN"`,
		`new (class extends Date {})(Date.now()) instanceof Date`:              `true`,
		`JSON.parse('{"a":1,"b":[true]}', (k, v) => k == "a" ? undefined : v)`: `{"b":[true]}`,
		`"a😀b🤔".replace(RegExp("😀|🤔", "gu"), "*")`:                             `"a*b*"`,
		`new RegExp("😀|🤔", "g")`:                                               `throws`,
		`"🤔".search("😀|🤔")`:                                                    `throws`,
		`/a/ instanceof RegExp && /a/.constructor === RegExp`:                  `true`,
		`(1234.5).toLocaleString("de-DE")`:                                     `throws`,
		`"a2".localeCompare("a10", "en", {numeric: true})`:                     `throws`,
	} {
		if got := g.values(expression)[0]; got != want {
			t.Errorf("%s: got %s, want %s", expression, got, want)
		}
	}
}

func TestLiteralPatternWithEmojiNeedsTheFlagU(t *testing.T) {
	for pattern, refused := range map[string]bool{`/😀|🤔/g`: true, `/[\uD800-\uDBFF][\uDC00-\uDFFF]/`: true, `/😀|🤔/gu`: false, `"/😀/"`: false} {
		_, err := compileScript(nil, []byte("function transform(r) {\n var f = () => r.value.split("+pattern+") }"))
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "in line 2, a pattern") {
			t.Errorf("%s: got %v", pattern, err)
		}
	}
}

// evaluated runs an expression, which the script gets as the key, on a value. It returns the
// output, or the failure.
func (g *testGuest) evaluated(expression, value string) string {
	out, _, err := g.all([]Record{{Key: []byte(expression), Value: []byte(value)}})
	if err != nil {
		return err.Error()
	}
	return string(out[0].Value)
}

func TestScriptKeepsDigits(t *testing.T) {
	g := started(t, onRecord("const v = JSON.parse(record.value); return {value: eval(record.key)}"))
	const in = `{"id":1500000000000000001,"next":1500000000000000002,"n":1,"one":1.0,"price":12.50,"third":33.3333333333333333,"l":[-0,1e400,2E3]}`
	for expression, want := range map[string]string{
		`v`: in, `({...v, l: [...v.l]})`: in, `JSON.parse(JSON.stringify(v, (k, x) => x, 2), (k, x) => x)`: in,
		`({a: v.id, b: v.third, count: 1})`:                 `{"a":1500000000000000001,"b":33.3333333333333333,"count":1}`,
		`[v.id === v.next, v.id > 5, "" + v.id, v.id + 2n]`: `[false,true,"1500000000000000001",1500000000000000003]`,
		`v.price *= 3; JSON.stringify(v, ["one", "price"])`: `{"one":1.0,"price":37.5}`,
		`v.id`: `1500000000000000001`,
	} {
		wantEqual(t, g.evaluated(expression, in), want)
	}
	for expression, want := range map[string]string{`v.id + 1`: "BigInt", `({c: v.a})`: `the digits of "c" are unclear`} {
		if got := g.evaluated(expression, `{"id":9007199254740993,"a":0.10000000000000000001,"b":0.1}`); !strings.Contains(got, want) {
			t.Errorf("%s: got %s", expression, got)
		}
	}
	r, numbers := rand.New(rand.NewPCG(1, 0)), make([]json.Number, 2000)
	for i := range numbers {
		digits := func() uint64 { return r.Uint64() >> r.IntN(65) }
		forms := []string{"%[1]d", "-%[1]d", "%d.%d", "-%d.%025d", "%[1]d.0", "%de-%d", "%dE+%d"}
		numbers[i] = json.Number(fmt.Sprintf(forms[r.IntN(len(forms))], digits(), digits()))
	}
	list, _ := json.Marshal(numbers)
	wantEqual(t, g.evaluated("v", string(list)), string(list))
}

// listedSchemas is a registry in which a schema's index is its id, and its version in any subject.
type listedSchemas struct {
	Registry
	all []Schema
}

func (l listedSchemas) Schema(_ context.Context, id int32) (Schema, error) { return l.all[id], nil }

func (l listedSchemas) Subject(_ context.Context, _ string, version int32) (SubjectSchema, error) {
	return SubjectSchema{Schema: l.all[version], ID: version, Version: version}, nil
}

const orderInAvro = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"card","type":["null","string"]},
	{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}},{"name":"raw","type":{"type":"fixed","name":"F","size":1}},
	{"name":"more","type":{"type":"map","values":{"type":"array","items":["null","int","float","double","boolean",{"type":"enum","name":"E","symbols":["A"]}]}}}]}`

func TestScriptReadsAndWritesWithSchemas(t *testing.T) {
	g := started(t, onRecord(`const {schema, value: v} = registry.decode(record.value), again = () => registry.encode(schema, v)
		return {value: eval(record.key)}`))
	g.host.Registry = listedSchemas{all: []Schema{
		{Definition: orderInAvro},
		{Type: 1, Definition: `syntax = "proto3"; message User { string e_mail = 1; }`},
		{1, `syntax = "proto3"; import "user.proto"; message A {} message B { message Order { int64 id = 1; User user = 2; bool paid = 3; } }`,
			[]Reference{{"user.proto", "user", 1}}},
		{Type: 2, Definition: `{"required":["id"]}`},
	}}
	inAvro := func(card any, cents int64) string {
		b, err := avro.MustParse(orderInAvro).Encode(map[string]any{"id": int64(math.MaxInt64), "card": card, "price": big.NewRat(cents, 100),
			"raw": []byte{255}, "more": map[string]any{"a": []any{nil, int32(1), float32(0.5), 0.1, true, "A"}}})
		if err != nil {
			t.Fatal(err)
		}
		return "\x00\x00\x00\x00\x00" + string(b)
	}
	order := inAvro("4111", math.MinInt64)
	const message, inJSON = "\x00\x00\x00\x00\x02\x04\x02\x00\x08\x07\x12\x03\x0a\x01a", "\x00\x00\x00\x00\x03" + `{"id":9223372036854775807}`
	for _, c := range [][3]string{
		{order, `again()`, order}, {message, `again()`, message}, {inJSON, `again()`, inJSON},
		{order, `v`, `{"id":9223372036854775807,"card":"4111","price":"-92233720368547758.08","raw":{"0":255},` +
			`"more":{"a":[null,{"int":1},{"float":0.5},{"double":0.1},{"boolean":true},{"E":"A"}]}}`},
		{order, `delete v.card; v.price = 1.28; again()`, inAvro(nil, 128)},
		{order, `registry.encode(registry.subject("s", 3), {id: v.id})`, inJSON},
		{message, `[schema, v]`, `[{"id":2,"message":"B.Order"},{"id":"7","user":{"e_mail":"a"},"paid":false}]`},
		{message, `registry.encode({id: 1}, v.user)`, "\x00\x00\x00\x00\x01\x00\x0a\x01a"},
	} {
		if got := g.evaluated(c[1], c[0]); got != c[2] {
			t.Errorf("%s: got %q, want %q", c[1], got, c[2])
		}
	}
	for _, c := range [][3]string{
		{order, `delete v.id`, `"id" is missing`}, {order, `v.id += 1n`, "type long"}, {order, `v.id = 0.5`, "type long"}, {order, `v.card = 1`, "type string"},
		{order, `v.crad = 1`, `no field "crad"`}, {order, `v.price = 0.001`, "toFixed"}, {order, `v.more.a = [1]`, "{TYPE: value}"},
		{order, `v.more = new Map`, "type map"}, {order, `v.raw = toBytes("ab")`, "type F"}, {order[:20], ``, "cannot decode with schema 0"},
		{message, `v.other = 1`, "unknown field"}, {message, `schema.message = "User"`, "no such message"}, {message + "\x20\x01", ``, "the schema lacks"},
		{inJSON, `delete v.id`, "does not fit"}, {`{}`, ``, "use JSON.parse"},
	} {
		if got := g.evaluated(c[1]+"; again()", c[0]); !strings.Contains(got, c[2]) {
			t.Errorf("%s: got %q, want %q", c[1], got, c[2])
		}
	}
}
