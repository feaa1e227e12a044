package policy

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/internal/topicconfig"
	"tidewater/schema/language"
)

func envelopeOf(fields, payload string) string {
	return `{"schema":{"type":"struct","name":"shop","fields":[` + fields + `]},"payload":` + payload + `}`
}

func avroRecordOf(name string, namesAndTypes ...string) string {
	var fields []string
	for i := 0; i < len(namesAndTypes); i += 2 {
		fields = append(fields, fmt.Sprintf(`{"name":%q,"type":%s}`, namesAndTypes[i], namesAndTypes[i+1]))
	}
	return fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, name, strings.Join(fields, ","))
}

// protobufText encodes a field of less than 128 bytes.
func protobufText(number byte, text string) string {
	return string([]byte{number<<3 | 2, byte(len(text))}) + text
}

// A mask that names a column leaves no original, and hashes alike, in each encoding of a row.
func TestMaskCoversAColumnInEachEncoding(t *testing.T) {
	w := newWorld(t)
	const row, field, text = `{"card":"` + secret + `"}`, `{"field":"card","type":"string"}`, `"string"`
	avroRow, document := avroRecordOf("Row", "card", text), strconv.Quote(row)
	inProtobuf := func(fields string) string {
		return w.register(language.Protobuf, `syntax = "proto3"; import "google/protobuf/wrappers.proto";
			message M {`+fields+`} message Row { string card = 1; }`) + "\x00"
	}
	rows := []string{
		row, w.register(language.JSON, "{}") + row, envelopeOf(field, row), `{"payload":` + row + `,"schema":null}`,
		envelopeOf(field, row+`,"payload":`+row), envelopeOf(field, `{"half":"\ud800",`+row[1:]), `{"schema":{"type":"string"},"payload":` + document + `}`,
		w.register(language.Avro, avroRow) + avroOf(secret), inProtobuf("string card = 1;") + protobufText(1, secret),
		inProtobuf("google.protobuf.StringValue card = 1;") + protobufText(1, protobufText(1, secret)),
	}
	event := `{"before":` + row + `,"after":` + row + `,"op":"u"}`
	mongo := `{"after":` + document + `,"updateDescription":{"updatedFields":` + document + `},"op":"u"}`
	events := []string{
		event, envelopeOf(`{"field":"after","type":"struct","fields":[`+field+`]}`, event), mongo, envelopeOf(`{"field":"after","type":"string"}`, mongo),
		w.register(language.Avro, avroRecordOf("E", "before", avroRow, "after", `["null","Row"]`, "op", text)) + avroOf(secret, 1, secret, "u"),
		w.register(language.Avro, avroRecordOf("E", "after", text, "updateDescription", `["null",`+avroRecordOf("U", "updatedFields", text)+`]`, "op", text)) +
			avroOf(row, 1, row, "u"),
		inProtobuf("Row before = 1; string after = 2; string op = 3;") + protobufText(1, protobufText(1, secret)) + protobufText(2, row),
	}
	union := []string{w.register(language.Avro, `[`+avroRow+`,`+avroRecordOf("Other")+`]`) + avroOf(0, secret)}
	hash := anyHash.FindString(w.stored(w.masks("card: hash"), row))
	for path, values := range map[string][]string{
		"card": append(rows, events...), "*.card": events, "after.card": events, "payload.card": rows[2:7], "payload.*.card": events[1:2],
		"Row.card": union, "CARD": union,
	} {
		for action, want := range map[string]string{"remove": "", `replace "***"`: "***", "hash": hash} {
			for _, value := range values {
				got, err := w.store(w.masks(path+": "+action), valued(value))
				if err != nil || strings.Contains(got, secret) || !strings.Contains(got, want) {
					t.Errorf("%s: %s: %q became %q, %v", path, action, value, got, err)
				}
				w.want(w.policy(topicconfig.PolicyMasks, "other: remove"), valued(got), "") // it can be decoded
			}
		}
	}
}

func TestMasksOfJSONInStrings(t *testing.T) {
	w := newWorld(t)
	p := w.masks("*.users.phone: hash")
	event := func(text string) string {
		return `{"op":"u","updateDescription":{"updatedFields":` + strconv.Quote(text) + `}}`
	}
	for in, want := range map[string]string{
		`{"users.0.phone": "1", "n": 1.50}`:         `{"users.0.phone": "H", "n": 1.50}`,
		`{"users.2":{"phone":{"$numberLong":"1"}}}`: `{"users.2":{"phone":"H"}}`,
		`{"users":"[{\"phone\":1}]"}`:               `{"users":"[{\"phone\":\"H\"}]"}`,
		`[INFO] no phone`:                           `[INFO] no phone`,
	} {
		if got := anyHash.ReplaceAllString(w.stored(p, event(in)), "H"); got != event(want) {
			t.Errorf("%s became %s", in, got)
		}
	}
	for in, refusal := range map[string]string{
		`{"n":nil,"users.Phone":1}`: "broken JSON", `{"users":{"phone":{"a":1}}}`: "of a type that", strings.Repeat("[", 101): "nested deeper",
		"[" + strings.Repeat("0,", nodesMax) + "0]": "more than 100,000", "{" + strings.Repeat(" ", 2<<20) + "}": "more than 2 MiB",
		`{"users":{"ph\u006fne":1`: "broken JSON",
	} {
		w.want(p, valued(event(in)), refusal)
	}
}

func TestHashOfExtendedJSONIsThatOfItsColumn(t *testing.T) {
	w := newWorld(t)
	p := w.masks("v: hash")
	for _, c := range [][2]string{
		{`{"$date": 1000}`, `"1970-01-01T00:00:01.000Z"`}, {`{"$date": "1970-01-01T00:00:01Z"}`, `"1970-01-01T00:00:01.000Z"`},
		{`{"$binary": "AAE=","$type": "00"}`, `"AAE="`}, {`{"$numberLong": "7"}`, `7`}, {`NaN`, `"NaN"`},
	} {
		got := w.stored(p, `{"op":"c","after":`+strconv.Quote(`{"n": -Infinity,"v": `+c[0]+`}`)+`}`)
		if want := anyHash.FindString(w.stored(p, `{"v":`+c[1]+`}`)); want == "" || !strings.Contains(got, want) {
			t.Errorf("%s became %s, want the hash %s", c[0], got, want)
		}
	}
}

func TestMaskNamesAKeyInConnectsPairs(t *testing.T) {
	w := newWorld(t)
	for _, c := range [][4]string{ // type of the keys, mask, value, result
		{"string", `a.pin: remove`, `[["pin","x"],["b","y"]]`, `[["pin",null],["b","y"]]`},
		{"int8", `a.*: remove`, `[[1,"x"]]`, `[[1,""]]`},
		{"int8", `a.*.pin: replace 0`, `[[1,"{\"pin\":7}"]]`, `[[1,"{\"pin\":0}"]]`},
	} {
		field := `{"field":"a","type":"map","keys":{"type":"` + c[0] + `"},"values":{"type":"string"}}`
		if got := w.stored(w.masks(c[1]), envelopeOf(field, `{"a":`+c[2]+`}`)); got != envelopeOf(field, `{"a":`+c[3]+`}`) {
			t.Errorf("%q: got %s", c, got)
		}
	}
}

// The empty values of all pairs would have 30 GB, which takes longer than a batch may.
func TestMaskOfPairsStopsWhenTheValueIsTooLarge(t *testing.T) {
	w := newWorld(t)
	field := `{"field":"a","type":"map","keys":{"type":"int8"},"values":{"type":"struct","fields":[{"type":"int8","field":"` +
		strings.Repeat("x", 1_000_000) + `"}]}}`
	w.want(w.masks(`a.*: remove`), valued(envelopeOf(field, `{"a":[`+strings.Repeat("[1,{}],", 30_000)+`[1,{}]]}`)), "too large with the masks")
}

func TestMaskedValueFitsConnectsSchema(t *testing.T) {
	w := newWorld(t)
	const refused, zoned, decimal = "refused", `"string","name":"io.debezium.time.ZonedTimestamp"`, `"bytes","name":"org.apache.kafka.connect.data.Decimal"`
	hash := anyHash.FindString(w.stored(w.masks("a: hash"), `{"a":"x"}`))
	for _, c := range [][4]string{ // type, value, action, result
		{`"int64"`, `5`, `hash`, refused}, {`"int64"`, `5`, `replace "x"`, refused}, {`"int8"`, `5`, `replace 128`, refused},
		{`"int8"`, `5`, `replace 127`, `127`}, {`"int64"`, `5`, `remove`, `0`}, {`"int64","optional":true`, `5`, `remove`, ``},
		{`"string"`, `"x"`, `replace 1`, refused}, {`"boolean"`, `true`, `replace false`, `false`}, {`"float"`, `1`, `replace 1e99`, refused},
		{`"bytes"`, `"eA=="`, `hash`, `"` + base64.StdEncoding.EncodeToString([]byte(hash)) + `"`},
		{decimal, `"eA=="`, `hash`, refused}, {decimal, `"eA=="`, `remove`, `"AA=="`},
		{zoned, `"2026-01-31T06:00:00Z"`, `hash`, refused}, {zoned, `"2026-01-31T06:00:00Z"`, `remove`, `"1970-01-01T00:00:00Z"`},
		{`"int32","name":"io.debezium.time.Time"`, `5`, `replace -1`, refused}, {`"array","items":{"type":"int32"}`, `[5]`, `hash`, refused},
		{`"struct","fields":[{"field":"b","type":"string"},{"field":"c","type":"int8","optional":true}]`, `{"b":"x"}`, `remove`, `{"b":"","c":null}`},
		{`"struct","fields":[]`, `{}`, `replace 1`, refused}, {`"map","keys":{"type":"int8"},"values":{"type":"string"}`, `[[1,"x"]]`, `hash`, refused},
	} {
		field := `{"field":"a","type":` + c[0] + `}`
		got, err := w.store(w.masks("a: "+c[2]), valued(envelopeOf(field, `{"a":`+c[1]+`}`)))
		if want := strings.Replace(`{"a":`+c[3]+`}`, `"a":}`, `}`, 1); (err != nil) != (c[3] == refused) || err == nil && got != envelopeOf(field, want) {
			t.Errorf("%q: got %s, %v", c, got, err)
		}
	}
	// The envelope itself has no columns.
	for _, mask := range []string{"*.name: remove", "schema: remove", "payload: remove", "*.a: remove"} {
		if value := envelopeOf("", `{"a":1}`); w.stored(w.masks(mask), value) != value {
			t.Errorf("%s changes the envelope", mask)
		}
	}
	id := w.register(language.Avro, avroRecordOf("R", "a", `{"type":"string","connect.name":"io.debezium.data.Uuid"}`))
	if w.want(w.masks("a: hash"), valued(id+avroOf(nilUUID)), "of a type that"); w.stored(w.masks("a: remove"), id+avroOf("x")) != id+avroOf(nilUUID) {
		t.Error("a removed UUID is none")
	}
}

func TestMasksKeepDebeziumsPlaceholder(t *testing.T) {
	w := newWorld(t)
	const text = "__debezium_unavailable_value"
	encoded, numbers := `{"a":"`+base64.StdEncoding.EncodeToString([]byte(text))+`"}`, avroOf(len(text))
	for _, c := range text {
		numbers += avroOf(int(c))
	}
	inAvro := func(of string) string { return w.register(language.Avro, avroRecordOf("R", "a", of)) }
	for _, value := range []string{
		`{"a":"` + text + `"}`, `{"a":["` + text + `"]}`, encoded, envelopeOf(`{"field":"a","type":"bytes"}`, encoded),
		`{"a":` + strings.ReplaceAll(fmt.Sprint([]byte(text)), " ", ",") + `}`, inAvro(`"bytes"`) + avroOf(text),
		inAvro(`{"type":"array","items":"int"}`) + numbers + avroOf(0),
	} {
		for _, mask := range []string{"a: hash", `a: replace "*"`} {
			if got, err := w.store(w.masks(mask), valued(value)); got != value {
				t.Errorf("%s: %q became %q, %v", mask, value, got, err)
			}
		}
	}
}

// A topic's owner may add masks. None of them may take the place of an administrator's.
func TestStrictestMaskWins(t *testing.T) {
	w := newWorld(t)
	id := w.register(language.Protobuf, `syntax = "proto3"; message M { string card_pin = 1; }`) + "\x00"
	for _, strict := range []string{"card_pin: remove", `card_pin: replace "*"`, `card_pin: hash "scope"`} {
		for _, masks := range []string{"cardPin: hash; " + strict, strict + "; cardPin: hash"} {
			if value := id + protobufText(1, secret); w.stored(w.masks(masks), value) != w.stored(w.masks(strict), value) {
				t.Errorf("%s: the weaker mask applies", masks)
			}
		}
	}
	w.want(w.masks("cardPin: hash; card_pin.n: remove"), valued(id+protobufText(1, `{"n":1}`)), "of a type that")
}

func TestRulesReadRowsInEachEncoding(t *testing.T) {
	w := newWorld(t)
	const fields = `{"field":"note","type":"string","optional":true},
		{"field":"price","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"1"}}`
	id := w.register(language.Avro, avroRecordOf("R", "note", `["null","string"]`, "price", `{"type":"bytes","logicalType":"decimal","precision":4,"scale":1}`))
	for _, value := range []string{envelopeOf(fields, `{"note":null,"price":"fQ=="}`), id + avroOf(0, "}")} {
		for rule, refusal := range map[string]string{
			`!has(value.note) || size(value.note) < 100`: "", `value.note == null && has(value.price)`: "", `value.price != 12.5`: "is false",
			`{"note": null, "price": 12.5} == value && size(value) == 2 && value.all(k, k in value)`: "", `value.other > 0`: "the field other is missing",
		} {
			w.want(w.policy(topicconfig.PolicyRules, "r: "+rule), valued(value), refusal)
		}
	}
	paid := w.register(language.Protobuf, protobufSchema) + secondMessage + "\x20\x01"
	w.want(w.policy(topicconfig.PolicyRules, `r: value.state in ["PAID"] && "NEW" != value.state && string(value.state).startsWith("P")`), valued(paid), "")
}

func TestLargestBatchMayGrow(t *testing.T) {
	w := newWorld(t)
	half := valued(`{"a":[1,2,3]` + strings.Repeat(" ", bodyBytesMax/2-50) + `}`)
	if _, err := w.apply(w.masks("a: hash"), batchOf(t, record.None, half, half)); err != nil {
		t.Error(err)
	}
}

func TestMasksCountTheirMatches(t *testing.T) {
	w := newWorld(t)
	p := w.masks("card: remove; crad: remove")
	if _, err := w.apply(p, batchOf(t, record.None, valued(`[{"card":1},{"card":2}]`), valued(`{"card":null}`), valued(`{}`), record.Record{})); err != nil {
		t.Fatal(err)
	}
	if got := p.Masks(); got[0] != (MaskReport{Path: "card", Values: 3, Matches: 2}) || got[1] != (MaskReport{Path: "crad", Values: 3}) {
		t.Errorf("got %+v", got)
	}
}

func TestMaskedFieldInAKeyIsReported(t *testing.T) {
	w := newWorld(t)
	for key, want := range map[string]bool{
		secret: true, "user:" + secret: true, `{"card":1}`: true, envelopeOf("", `{"card":1}`): true,
		w.register(language.Avro, avroRecordOf("Key", "card", `"long"`)) + avroOf(1): true,
		"7": false, `{"id":1}`: false, "\x00\x00\x00\x00\x00\x00\x00\x07": false,
	} {
		for _, mask := range []string{"card: hash", "*.card: remove"} {
			p := w.masks(mask)
			w.asked.Store(0)
			for range 3 {
				w.want(p, record.Record{Key: []byte(key), Value: []byte(`{"op":"u","before":{"card":7},"after":{"card":"` + secret + `"}}`)}, "")
			}
			if got := p.Masks()[0]; got.InKey.IsZero() == want || got.Matches != 3 || w.asked.Load() > 1 {
				t.Errorf("%s with the key %q: %+v after %d requests", mask, key, got, w.asked.Load())
			}
		}
	}
}

// Masks make valid JSON of any envelope or event that they accept.
func FuzzEnvelope(f *testing.F) {
	f.Add(`{"field":"a","type":"struct","fields":[{"field":"x","type":"bytes"}]},{"field":"c","type":"int8"}`, `{"a":{},"c":1}`)
	f.Add(`{"field":"b","type":"map","values":{"type":"string"}}`, `{"b":[[1,"{\"c\":1}"]]}`)
	f.Add(``, `{"op":1,"after":"{\"a\":1}","updateDescription":{"updatedFields":{"b.0.c":{"$oid":"1"}}}}`)
	w := newWorld(f)
	p := w.policy(topicconfig.PolicyMasks, "a: remove; b.c: hash; c: replace 1", topicconfig.PolicyTrialRules, "r: value == value")
	f.Fuzz(testalloc.Bounded(func(t *testing.T, fields, payload string) {
		w.t = t
		if out, err := w.store(p, valued(envelopeOf(fields, payload))); err == nil && !json.Valid([]byte(out)) {
			t.Fatalf("became %s", out)
		}
	}))
}

func TestMasksFollowPatchesAndDottedNames(t *testing.T) {
	w := newWorld(t)
	plain := func(text string) string { return text }
	patch := func(text string) string { return `{"op":"u","patch":` + strconv.Quote(text) + `}` }
	filter := func(text string) string { return `{"op":"d","patch":null,"filter":` + strconv.Quote(text) + `}` }
	set := func(text string) string { return patch(`{"$v":1,"$set":` + text + `}`) }
	diff := func(text string) string { return patch(`{"$v":2,"diff":{"u":` + text + `,"i":` + text + `}}`) }
	update := func(text string) string {
		return `{"op":"u","updateDescription":{"updatedFields":` + strconv.Quote(text) + `}}`
	}
	check := func(path, in string) { // each 7 must be masked, and nothing else
		if got := w.stored(w.masks(path+": replace 9"), in); got != strings.ReplaceAll(in, "7", "9") {
			t.Errorf("with the mask %s, %s became %s", path, in, got)
		}
	}
	for _, in := range []func(string) string{plain, patch, filter, set, diff, update} {
		check("card", in(`{"card":7,"card.1":7,"x.card":1,"cards":1}`))
		check("u.pin", in(`{"u.pin":7,"u.0.1.pin":7,"u.2":{"pin":7},"u":[{"pin":7}],"u.x.pin":1,"u.n":1}`))
		check("a.b.c", in(`{"a.b":{"c":7},"a":{"b.c":7,"c":1}}`))
	}
	check("user.pin", patch(`{"diff":{"suser":{"a":true,"u0":{"pin":7},"s1":{"u":{"pin":7,"n":1}}}}}`))
}

// Tables give such values a row, so masks must cover or refuse them.
func TestMasksOfRepeatedKeysAndBrokenText(t *testing.T) {
	w := newWorld(t)
	p := w.masks(`m.k: replace "*"`)
	avro := w.register(language.Avro, `{"type":"record","name":"r","fields":[{"name":"m","type":{"type":"map","values":"string"}}]}`)
	protobuf := w.register(language.Protobuf, `syntax = "proto3"; message R { map<string, string> m = 1; }`) + "\x00"
	const entry = "\x0a\x06\x0a\x01k\x12\x01"
	for in, want := range map[string]string{
		avro + avroOf(2, "k", "x", "k", "y", 0): avro + avroOf(2, "k", "*", "k", "*", 0),
		protobuf + entry + "x" + entry + "y":    protobuf + entry + "*",
	} {
		if got := w.stored(p, in); got != want {
			t.Errorf("%q became %q", in, got)
		}
	}
	w.want(p, valued(avro+avroOf(1, "k", "\xff", 0)), "does not fit")
	w.want(p, valued(protobuf+entry+"\xff"), "does not fit")
}
