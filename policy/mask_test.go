package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	avrolib "github.com/twmb/avro"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/internal/topicconfig"
	"tidewater/schema/language"
	"tidewater/schema/protobuf"
	"tidewater/schema/serde"
	"tidewater/security/keyring"
)

var anyHash = regexp.MustCompile(`[0-9a-f]{48}`)

func TestMasksOfJSON(t *testing.T) {
	w := newWorld(t)
	p := w.masks(`card: remove; user.email: hash; user.name: replace "***"; by.*.pin: replace 0`)
	for in, want := range map[string]string{
		`{"card": "S"}`:                       `{}`,
		`{ "card": "S" , "a": 1.50 }`:         `{   "a": 1.50 }`,
		`{"a":1,"card":{"n":["S"]},"b":2}`:    `{"a":1,"b":2}`,
		`{"card":"S","card":"S","a":1}`:       `{"a":1}`,
		`{"c\u0061rd":"S","a":1,"CARD":"S"}`:  `{"a":1}`,
		`[{"card":"S"},[{"card":"S"}]]`:       `[{},[{}]]`,
		`{"other":{"card":1},"cards":2}`:      `{"other":{"card":1},"cards":2}`,
		`{"user":{"email":"S","name":"S"}}`:   `{"user":{"email":"H","name":"***"}}`,
		`{"user":{"email":null,"name":null}}`: `{"user":{"email":null,"name":null}}`,
		`{"user":{"name":{"first":"S"}}}`:     `{"user":{"name":"***"}}`,
		`{"user":[{"email":["S",12]}]}`:       `{"user":[{"email":["H","H"]}]}`,
		`{"user":{},"user":{"email":"S"}}`:    `{"user":{},"user":{"email":"H"}}`,
		`{"by":{"x":{"pin":"S"},"y":3}}`:      `{"by":{"x":{"pin":0},"y":3}}`,
	} {
		if got := anyHash.ReplaceAllString(w.stored(p, strings.ReplaceAll(in, `"S"`, `"`+secret+`"`)), "H"); got != want {
			t.Errorf("%s became %s, want %s", in, got, want)
		}
	}
	for in, refusal := range map[string]string{
		``: "not JSON", `S`: "not JSON", `{"card":"S"`: "not JSON", `{}{"card":"S"}`: "not JSON", `{} // S`: "not JSON", `{"card":"S",}`: "not JSON",
		`{card:"S"}`: "not JSON", "{\"a\":\"S\xff\"}": "not JSON", `{"a":"S\x"}`: "not JSON", `{"a":01}`: "not JSON", "{}\x00S": "not JSON",
		`"{\"card\":\"S\"}"`: "has no fields", `4111`: "has no fields", "\x00\x00\x00\x00\x09S": "does not have",
		`{"user":{"email":{"a":"S"}}}`:             "has a field user.email of a type that hash does not fit",
		strings.Repeat("[", 101):                   "nested deeper",
		"[" + strings.Repeat("0,", 100_000) + "0]": "more than 100,000",
	} {
		w.want(p, valued(strings.ReplaceAll(in, "S", secret)), refusal)
	}
}

// The digits were computed with Python's hmac. Stored hashes must match those of later builds.
func TestHashesDependOnKeyAndScope(t *testing.T) {
	w := newWorld(t)
	hash := func(topic, mask, value string) string {
		p, err := compileProperties(topic, topicconfig.PolicyMasks, "a: "+mask)
		if err != nil {
			t.Fatal(err)
		}
		return anyHash.FindString(w.stored(p, `{"a":`+value+`}`))
	}
	const golden = "3adf7eee41e2ba286974bf96b29901dd1ef971fa89afbd43"
	if got := hash("t", "hash", `"12"`); got != golden {
		t.Errorf("got %s", got)
	}
	if hash("t", "hash", `"\u00312"`) != golden || hash("t", "hash", `12`) != golden || hash("u", `hash "topic:t"`, `12`) != golden {
		t.Error("the same text in the same scope has another hash")
	}
	if hash("u", "hash", `12`) == golden || hash("t", "hash", `"`+golden+`"`) == golden {
		t.Error("another topic has the same hash, or a producer can pass one")
	}
	// Any user may create a topic with the name of a shared scope.
	if shared := hash("u", `hash "t"`, `12`); shared == golden || shared != hash("v", `hash "t"`, `12`) {
		t.Error("a topic has the hashes of the scope with its name, or a scope is not shared")
	}
	if w.request.Keys = ring(t, secondKey, firstKey); hash("t", "hash", `12`) == golden {
		t.Error("another key makes the same hash")
	}

	// A replay keeps the hashes of any key of the broker, and hashes all else.
	w.request.Replay = true
	if forged := golden[:47] + "x"; hash("t", "hash", `"`+golden+`"`) != golden || hash("t", "hash", `"`+secret+`"`) == "" ||
		hash("t", "hash", `"`+forged+`"`) == "" || hash("t", "hash", `"`+strings.Repeat("4", 48)+`"`) == strings.Repeat("4", 48) {
		t.Error("a replay hashes twice, or stores an original")
	}

	named := w.policy(topicconfig.PolicyMasks, "a: hash", topicconfig.PolicyHashKey, ring(t, firstKey).IDs()[0])
	if got := w.stored(named, `{"a":12}`); !strings.Contains(got, golden) {
		t.Errorf("with the key's id: %s", got)
	}
	for _, w.request.Keys = range []*keyring.Ring{nil, ring(t, secondKey)} {
		if _, err := w.store(named, valued(`{"a":12}`)); !errors.Is(err, ErrNoKey) {
			t.Errorf("without the key: %v", err)
		}
	}
}

func TestMaskedBatchKeepsAllButValues(t *testing.T) {
	w := newWorld(t)
	p := w.masks("card: remove")
	records := func(value string) []record.Record {
		return []record.Record{{Key: []byte("k"), Value: []byte(value), Headers: []record.Header{{Key: "h", Value: []byte("v")}, {Key: "null"}}},
			{Key: []byte("tombstone")}, {Value: []byte(value)}}
	}
	for codec := record.None; codec <= record.Zstd; codec++ {
		got, err := w.apply(p, batchOf(t, codec, records(`{"card":"`+strings.Repeat(secret, 30_000)+`"}`)...))
		if want := batchOf(t, codec, records(`{}`)...); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: got %x, %v, want %x", codec, got, err, want)
		}
	}
	// No mask matches here, but the stream has a frame that decoders skip.
	padded := append(batchOf(t, record.Zstd, valued(`{}`)), 0x50, 0x2a, 0x4d, 0x18, byte(len(secret)), 0, 0, 0)
	if got, err := w.apply(p, append(padded, secret...)); err != nil || bytes.Contains(got, []byte(secret)) {
		t.Errorf("got %q, %v", got, err)
	}
}

const avroSchema = `{"type":"record","name":"shop.Order","fields":[
	{"name":"pan","aliases":["card"],"type":["string","null"]},
	{"name":"users","type":{"type":"array","items":{"type":"record","name":"User","fields":[
		{"name":"email","type":["null","string"]},{"name":"age","type":"int"}]}}},
	{"name":"tags","type":{"type":"map","values":"bytes"}},
	{"name":"home","type":{"type":"record","name":"Home","fields":[
		{"name":"id","type":{"type":"string","logicalType":"uuid"}},{"name":"at","type":"double"},
		{"name":"rent","type":{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}}]}},
	{"name":"state","type":{"type":"enum","name":"State","symbols":["NEW","PAID"]}}]}`

const avroMasks = `card: remove; users.email: hash; users.age: replace 18; tags.pin: replace "*"; home: remove; state: replace "NEW"`

// avroOrder has a block of users that states its size.
func avroOrder(sizeError int) string {
	users := avroOf(1, secret, 33, 0, 44)
	return avroOf(0, secret, -2, len(users)+sizeError, []byte(users), 0, 2, "pin", secret, "other", "kept", 0,
		"11111111-1111-1111-1111-111111111111", []byte{0, 0, 0, 0, 0, 0, 0xf8, 0x3f}, "\xff\x6a", 1)
}

func TestMasksOfAvro(t *testing.T) {
	w := newWorld(t)
	id := w.register(language.Avro, avroSchema)
	p := w.masks(avroMasks)
	got := w.stored(p, id+avroOrder(0))
	want := id + avroOf(1, 2, 1, anyHash.FindString(got[8:]), 18, 0, 18, 0, 2, "pin", "*", "other", "kept", 0, nilUUID, make([]byte, 8), "\x00", 0)
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, value := range []string{avroOrder(1), avroOrder(0) + secret, avroOrder(0)[:30], avroOf(2)} {
		w.want(p, valued(id+value), "does not fit its Avro schema")
	}
	for _, mask := range []string{"users.age: hash", `users.age: replace "x"`, "users.age: replace 3000000000", "home.id: hash", "home: hash",
		`state: replace "LOST"`, "pan: replace 1", `home.rent: replace "0"`} {
		w.want(w.masks(mask), valued(id+avroOrder(0)), "of a type that")
	}
	w.want(w.policy(topicconfig.PolicyRules, `r: value.home.rent == -1.5 && value.home.at == 1.5 && value.state == "PAID" && `+
		`value.users[1].email == null && value.users.all(u, u.age > 30) && value.tags.other == b"kept"`), valued(id+avroOrder(0)), "")
	nulls := w.register(language.Avro, `{"type":"array","items":"null"}`)
	w.want(p, valued(nulls+avroOf(1<<60, 0)), "more than 100,000")
}

const protobufSchema = `syntax = "proto3"; package shop; import "google/protobuf/any.proto";
	message Other {}
	message Order {
		message User { string e_mail = 1; int32 age = 2; }
		enum State { NEW = 0; PAID = 1; }
		string card = 1; repeated User users = 2; map<string, bytes> tags = 3; State state = 4; repeated double at = 5;
		google.protobuf.Any more = 6; Order before = 7; uint64 count = 8;
	}`

const protobufMasks = `card: remove; users.eMail: hash; users.age: replace 18; tags.pin: remove; state: replace "NEW"; at: replace 0.5; more.x: hash`

// secondMessage is the index of Order.
const secondMessage = "\x02\x02"

func orderType(t testing.TB) protoreflect.MessageDescriptor {
	parsed, _, err := protobuf.ParseFile(protobufSchema, nil)
	if err != nil {
		t.Fatal(err)
	}
	return parsed.Messages().Get(1)
}

func protobufOrder(t testing.TB, of protoreflect.MessageDescriptor, text string) string {
	m := dynamicpb.NewMessage(of)
	if err := protojson.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

const fullOrder = `{"card":"` + secret + `","users":[{"eMail":"` + secret + `","age":33}],"tags":{"pin":"AAAA","other":"BBBB"},"state":"PAID","at":[1,2]}`

func TestMasksOfProtobuf(t *testing.T) {
	w, of := newWorld(t), orderType(t)
	id := w.register(language.Protobuf, protobufSchema) + secondMessage
	p, order := w.masks(protobufMasks), protobufOrder(t, of, fullOrder)
	got := w.stored(p, id+protobufOrder(t, of, `{"card":"`+secret+`"}`)+order) // card occurs twice
	want := id + protobufOrder(t, of, `{"users":[{"eMail":"`+anyHash.FindString(got[11:])+`","age":18}],"tags":{"other":"BBBB"},"at":[0.5,0.5]}`)
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for value, refusal := range map[string]string{
		order[:5]: "does not fit", "\x4a\x0b" + secret: "schema lacks", "\x42\x0b" + secret: "schema lacks", "\x12\x0d\x4a\x0b" + secret: "schema lacks",
		"\x32\x0d\x12\x0b" + secret: "google.protobuf.Any", strings.Repeat("\x12\x00", 100_001): "more than 100,000",
	} {
		w.want(p, valued(id+value), refusal)
	}
	w.want(p, valued(id[:5]+"\x02\x08"), "does not name a message")
	w.want(w.masks("users.age: hash"), valued(id+order), "of a type that")
	w.want(w.policy(topicconfig.PolicyRules, `r: value.count == 0 && !has(value.before) && value.state == "PAID" && value.users[0].age == 33 && `+
		`value.at == [1.0, 2.0] && "pin" in value.tags`), valued(id+order), "")
}

func TestMaskedValueFitsItsJSONSchema(t *testing.T) {
	w := newWorld(t)
	id := w.register(language.JSON, `{"required":["card"],"properties":{"card":{"type":"string","maxLength":20}}}`)
	value := id + `{"card":"` + secret + `"}`
	if got := w.stored(w.masks(`card: replace "*"`), value); got != id+`{"card":"*"}` {
		t.Errorf("got %q", got)
	}
	for _, mask := range []string{"card: remove", "card: hash", "card: replace 0"} {
		w.want(w.masks(mask), valued(value), "after the masks does not fit")
	}
}

// A schema of one field reads any value. Consumers that ignore the header would still see the card.
func TestHeaderDoesNotEvadeAMask(t *testing.T) {
	w := newWorld(t)
	order := w.register(language.Avro, avroSchema, "t-value")
	value := order + avroOrder(0)
	blob := w.register(language.Avro, `{"type":"record","name":"Blob","fields":[{"name":"all","type":{"type":"fixed","name":"F","size":`+
		strconv.Itoa(len(value))+`}}]}`, "other-value")
	named := func(id, value string) record.Record {
		return record.Record{Value: []byte(value), Headers: []record.Header{{Key: serde.ValueHeader, Value: []byte(id)}}}
	}
	w.want(w.masks(avroMasks), named(blob, value), "has its schema in a header")
	for _, mode := range []string{"enforce", "count"} {
		p := w.policy(topicconfig.PolicyMasks, avroMasks, topicconfig.PolicyValueSchema, "true", topicconfig.PolicyMode, mode)
		w.want(p, named(blob, value), "not registered under the subject t-value")
		byGUID := "\x01\x01" + strings.Repeat("\x00", 15)
		if got, err := w.store(p, named(byGUID, avroOrder(0))); err != nil || order+got != w.stored(p, value) {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

// The decoder accepts what encoding/json accepts, and the result is what a mask on a tree makes.
func FuzzJSON(f *testing.F) {
	for _, seed := range []string{`{"a":1,"b":{"c":[1,"x",null],"a":2}}`, `[{"\u0061":-1.5e+3 , "b":[{"c":{}}]},true]`, `{"a":"\ud800\"","A":0}`} {
		f.Add(seed)
	}
	p := newWorld(f).masks(`a: remove; b.c: replace "*"`)
	var mask func(v any, path string) any
	mask = func(v any, path string) any {
		if list, ok := v.([]any); ok {
			for i := range list {
				list[i] = mask(list[i], path)
			}
			return v
		}
		if path == "b.c" && v != nil {
			return "*"
		}
		object, _ := v.(map[string]any)
		for name, inner := range object {
			if path == "" && strings.EqualFold(name, "a") {
				delete(object, name)
			} else if path == "" && strings.EqualFold(name, "b") || path == "b" && strings.EqualFold(name, "c") {
				object[name] = mask(inner, strings.TrimPrefix(path+"."+strings.ToLower(name), "."))
			}
		}
		return v
	}
	read := func(text []byte) (v any) {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		_ = d.Decode(&v)
		return v
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, in string) {
		var d decoder
		err := d.decode(t.Context(), typedPayload{data: []byte(in)}, &masker{masks: p.masks, starts: p.starts})
		if valid := json.Valid([]byte(in)) && utf8.ValidString(in); (err == nil) != valid && err != errDepth && err != errNodes {
			t.Fatalf("%v, but valid is %v", err, valid)
		}
		if err == nil && (!json.Valid(d.out) || !reflect.DeepEqual(read(d.out), mask(read([]byte(in)), ""))) {
			t.Fatalf("became %s", d.out)
		}
	}))
}

// A value that passes can be read by the library, and has none of the masked fields.
func FuzzAvro(f *testing.F) {
	f.Add(avroOrder(0))
	library, err := avrolib.Parse(avroSchema)
	if err != nil {
		f.Fatal(err)
	}
	w := newWorld(f)
	id, p := w.register(language.Avro, avroSchema), w.masks(avroMasks)
	masked := w.policy(topicconfig.PolicyRules, `r: value.pan == null && value.home.at == 0.0 && value.state == "NEW" && `+
		`value.users.all(u, u.age == 18 && (u.email == null || u.email.matches("^[0-9a-f]{48}$")))`)
	f.Fuzz(testalloc.Bounded(func(t *testing.T, in string) {
		w.t = t
		out, err := w.store(p, valued(id+in))
		if err != nil || len(in) > 1000 {
			return
		}
		var v any
		if rest, err := library.Decode([]byte(out[len(id):]), &v); err != nil || len(rest) > 0 {
			t.Fatalf("%q: %v", out, err)
		}
		w.store(masked, valued(id+in)) // must not panic
		if _, err := w.store(masked, valued(out)); err != nil && !strings.Contains(err.Error(), errRepeated.Error()) {
			t.Fatalf("%q: %v", out, err)
		}
	}))
}

func FuzzProtobuf(f *testing.F) {
	of := orderType(f)
	f.Add(protobufOrder(f, of, fullOrder))
	f.Add(protobufOrder(f, of, `{"before":`+fullOrder+`}`))
	w := newWorld(f)
	id, p := w.register(language.Protobuf, protobufSchema)+secondMessage, w.masks(protobufMasks)
	masked := w.policy(topicconfig.PolicyRules, `r: value.card == "" && !("pin" in value.tags) && value.at.all(x, x == 0.5) && `+
		`value.users.all(u, u.age in [0, 18] && u.e_mail.matches("^([0-9a-f]{48})?$"))`)
	f.Fuzz(testalloc.Bounded(func(t *testing.T, in string) {
		w.t = t
		if out, err := w.store(p, valued(id+in)); err == nil && len(in) < 1000 {
			w.want(masked, valued(out), "")
		}
	}))
}
