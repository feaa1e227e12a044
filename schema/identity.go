package schema

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/valyala/fastjson"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/schema/language"
)

// The identity and the GUID of a schema take up to twenty times as long as the rest of its record.
// All requests wait for a load, so the writer stores both in a header of the record. For records of
// other writers, a load computes them at its end, once for each schema that still exists.

// hashesHeader has a schema's identity, its GUID, and the big-endian CRC-32 of the record's value.
// The CRC shows if a tool has changed the value and kept the header. A change of identify needs a
// new name for the header.
const hashesHeader = "tidewater.hashes"

// encodeHashes returns hashesHeader for the value of a version's record. It decodes the value as a
// load does, because JSON can change the spelling of metadata.
func encodeHashes(value []byte) (record.Header, error) {
	v, err := decodeVersion(value)
	if err != nil {
		return record.Header{}, err
	}
	v.identify()
	return record.Header{Key: hashesHeader, Value: binary.BigEndian.AppendUint32(slices.Concat(v.identity[:], v.guid[:]), crc32.ChecksumIEEE(value))}, nil
}

// takeHashes identifies the schema of a record if that has a valid hashesHeader.
func (s *Schema) takeHashes(value []byte, headers []record.Header) {
	const guidAt, checksumAt = len(contentHash{}), len(contentHash{}) + len(guid{})
	i := slices.IndexFunc(headers, func(h record.Header) bool { return h.Key == hashesHeader && len(h.Value) == checksumAt+crc32.Size })
	if i >= 0 && binary.BigEndian.Uint32(headers[i].Value[checksumAt:]) == crc32.ChecksumIEEE(value) {
		s.identity, s.guid = contentHash(headers[i].Value), guid(headers[i].Value[guidAt:])
	}
}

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
// A load calls this for each schema without hashesHeader. With encoding/json, that took up to six
// times as long.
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
		one := s.byID[id]
		if one.identity == (contentHash{}) {
			if err := ctx.Err(); err != nil {
				return err
			}
			load.Next()
			one.identify()
		}
		if s.ids[one.identity] == 0 {
			s.ids[one.identity] = id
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
