package schema

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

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

// sortKeys returns JSON with sorted keys, as Karapace writes it. A text that is not JSON is
// returned unchanged. So is one above textBytesMax, because decoding takes 50 times its length.
//
// So is a text that repeats a key. Sorting drops the first value, which some readers use. The text
// would then share its id with another user's schema that lacks this value.
func sortKeys(text string) string {
	if len(text) > textBytesMax {
		return text
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	var value any
	if err := d.Decode(&value); err != nil {
		return text
	}
	sorted, err := json.Marshal(value)
	if err != nil || countValues(sorted) != countValues([]byte(text)) { // a repeated key is gone
		return text
	}
	return string(sorted)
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
func (s *state) identifyNew(ctx context.Context) error {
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
