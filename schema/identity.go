package schema

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/valyala/fastjson"

	"tidewater/internal/limit/fair"
	"tidewater/schema/language"
)

// The identity and the GUID of a schema take up to twenty times as long as the rest of its record.
// The log keeps all deleted schemas, and repeats a schema for each version. So a load computes them
// at its end, once for each schema that still exists.

// contentHash is equal for schemas that get the same id.
type contentHash [sha256.Size]byte

func (s *Schema) identify() {
	b, err := json.Marshal(Schema{Language: cmp.Or(s.Language, language.Avro), References: s.References,
		Metadata: s.Metadata, Rules: s.Rules, Text: sortKeys(s.Text)})
	if err != nil {
		panic(fmt.Sprintf("schema: %v", err)) // raw JSON was checked before
	}
	s.identity, s.guid, s.GUID = sha256.Sum256(b), s.newGUID(), ""
}

// sortKeys returns JSON with sorted keys, and with one spelling for each string. Karapace sorts the
// keys of what it stores. A text that is not JSON is returned unchanged. So is one that is nested
// over fastjson.MaxDepth, or is above textBytesMax, because its tree takes 50 times its length.
//
// So is a text that repeats a key. Sorting drops the first value, which some readers use. The text
// would then share its id with another user's schema that lacks this value.
//
// All requests wait for a load, which calls this for each schema. With encoding/json, that took up
// to six times as long.
func sortKeys(text string) string {
	if len(text) > textBytesMax {
		return text
	}
	parser := parsers.Get()
	defer parsers.Put(parser)
	value, err := parser.Parse(text)
	if err != nil || !json.Valid([]byte(text)) { // the parser accepts more than JSON
		return text
	}
	w := sortedWriter{out: make([]byte, 0, len(text))}
	if w.value(value); w.repeated {
		return text
	}
	return string(w.out)
}

var parsers fastjson.ParserPool

// sortedWriter builds the result of sortKeys.
type sortedWriter struct {
	out      []byte
	members  []member // of the objects that are being written, the innermost last
	repeated bool     // an object has a key twice
}

type member struct {
	key   []byte
	value *fastjson.Value
}

func (w *sortedWriter) value(v *fastjson.Value) {
	switch v.Type() {
	case fastjson.TypeObject:
		w.object(v.GetObject())
	case fastjson.TypeArray:
		w.out = append(w.out, '[')
		for i, item := range v.GetArray() {
			if i > 0 {
				w.out = append(w.out, ',')
			}
			w.value(item)
		}
		w.out = append(w.out, ']')
	case fastjson.TypeString:
		w.quote(v.GetStringBytes())
	default:
		w.out = v.MarshalTo(w.out)
	}
}

func (w *sortedWriter) object(o *fastjson.Object) {
	outer := len(w.members)
	o.Visit(func(key []byte, v *fastjson.Value) { w.members = append(w.members, member{key, v}) })
	members := w.members[outer:]
	slices.SortFunc(members, func(a, b member) int { return bytes.Compare(a.key, b.key) })
	w.out = append(w.out, '{')
	for i, m := range members {
		if i > 0 {
			w.out, w.repeated = append(w.out, ','), w.repeated || bytes.Equal(m.key, members[i-1].key)
		}
		w.quote(m.key)
		w.out = append(w.out, ':')
		w.value(m.value)
	}
	w.out, w.members = append(w.out, '}'), w.members[:outer]
}

func (w *sortedWriter) quote(text []byte) {
	w.out = append(w.out, '"')
	for _, c := range text {
		if c < ' ' || c == '"' || c == '\\' {
			w.out = hex.AppendEncode(append(w.out, `\u00`...), []byte{c})
		} else {
			w.out = append(w.out, c)
		}
	}
	w.out = append(w.out, '"')
}

// sameIdentity reports whether two schemas would get the same id. Neither needs to be identified.
func sameIdentity(a, b Schema) bool {
	if a.Language == b.Language && a.Text == b.Text && slices.Equal(a.References, b.References) &&
		bytes.Equal(a.Metadata, b.Metadata) && bytes.Equal(a.Rules, b.Rules) {
		return true // this registry always repeats the stored form
	}
	if a.identity == (contentHash{}) {
		a.identify()
	}
	b.identify()
	return a.identity == b.identity
}

// identifyNew identifies the schemas that records have added. It must succeed before anybody reads
// the state, because it changes these schemas and their versions. Its error is that of ctx;
// the next call continues.
func (s *state) identifyNew(ctx context.Context, load *fair.SharedLoad) error {
	if len(s.unidentified) == 0 {
		return nil
	}
	// If several ids have the same schema, new versions get the one that came first.
	byArrival := func(a, b int) int { return cmp.Compare(s.unidentified[a], s.unidentified[b]) }
	for _, id := range slices.SortedFunc(maps.Keys(s.unidentified), byArrival) {
		if one := s.byID[id]; one.identity == (contentHash{}) {
			if err := ctx.Err(); err != nil {
				return err
			}
			load.Next()
			if one.identify(); s.ids[one.identity] == 0 {
				s.ids[one.identity] = id
			}
		}
	}
	for _, of := range s.subjects {
		for _, v := range of.versions {
			if v.identity == (contentHash{}) {
				v.Schema = *s.byID[v.ID]
			}
		}
	}
	s.unidentified = map[int]int64{}
	return nil
}
