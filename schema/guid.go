package schema

import (
	"cmp"
	"crypto/md5"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"

	"tidewater/schema/language"
)

// guid identifies a schema by its contents. It is the same in all registries, and some serializers
// write it to a record's header. It is computed with MD5, as in Confluent's registry, so it proves
// nothing about the author of a schema.
type guid [md5.Size]byte

func (g guid) String() string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", g[:4], g[4:6], g[6:8], g[8:10], g[10:])
}

func (s *Schema) newGUID() guid {
	h := partsHash{Hash: md5.New()}
	s.addTo(h)
	return guid(h.Sum(nil))
}

// meaning is a hash of what the GUID covers, and of the language. Unlike the GUID, it counts the
// boundaries of the parts. Unlike identity, it ignores how metadata and rules are spelled.
func (s *Schema) meaning() contentHash {
	h := partsHash{Hash: sha256.New(), delimited: true}
	h.add(string(cmp.Or(s.Language, language.Avro)))
	s.addTo(h)
	return contentHash(h.Sum(nil))
}

func (s *Schema) addTo(h partsHash) {
	h.add(s.Text)
	h.delimit(len(s.References))
	for _, r := range s.References {
		h.add(r.Name, r.Subject, string(binary.BigEndian.AppendUint32(nil, uint32(r.Version))))
	}
	addJSON[metadata](h, s.Metadata)
	addJSON[ruleSet](h, s.Rules)
}

// checkGUID refuses a schema if another one has its GUID. A GUID joins the parts of a schema
// without boundaries, so a user can build a different schema with the same one. That schema could
// then decode another user's records, and hide their fields from masks.
func (s *state) checkGUID(one *Schema) error {
	for id, other := range s.byID {
		if other.guid != one.guid {
			continue
		}
		// All registered schemas with that GUID have passed this check, so one comparison is enough.
		if other.meaning() == one.meaning() {
			return nil
		}
		return fault(codeInvalidSchema, "The schema would have the GUID %s, which belongs to the different schema %d: "+
			"change its text, for example with a doc or description", one.guid, id)
	}
	return nil
}

// Newer is the header of clients that accept properties which older clients reject. Confluent's
// client for Java rejected them until 2021.
const Newer = "Confluent-Client-Version"

// IsNewer also recognises clients that say so in another way.
func IsNewer(req *http.Request) bool {
	return req.Header.Get(Newer) != "" || req.Header.Get("Confluent-Accept-Unknown-Properties") == "true"
}

func (s *Schema) addGUID(req *http.Request) {
	if IsNewer(req) {
		s.GUID = s.guid.String()
	}
}

// byGUID calls found with the schema that a request names by its GUID.
func (r *Registry) byGUID(req *http.Request, found func(*state, *Schema)) error {
	text := req.PathValue("guid")
	var want guid
	if b, err := hex.DecodeString(strings.ReplaceAll(text, "-", "")); err != nil || copy(want[:], b) != len(b) || len(b) != len(want) {
		return fault(http.StatusBadRequest, "'%s' is not a GUID: want 32 hexadecimal digits", text)
	}
	return r.lookLoaded(req.Context(), func(s *state) error {
		oldest := math.MaxInt // several ids can have one GUID: see checkGUID
		for id, one := range s.byID {
			if one.guid == want {
				oldest = min(oldest, id)
			}
		}
		if oldest == math.MaxInt {
			return fault(codeNoSchema, "Schema %s not found", text)
		}
		found(s, s.byID[oldest])
		return nil
	})
}

func (r *Registry) getByGUID(req *http.Request) (any, error) {
	var out Schema
	if err := r.byGUID(req, func(_ *state, one *Schema) { out = *one }); err != nil {
		return nil, err
	}
	out.addGUID(req)
	var err error
	out.Text, err = r.format(req, &out)
	return &out, err
}

func (r *Registry) getSourcesByGUID(req *http.Request) (any, error) {
	var out Sources
	var missing error
	err := r.byGUID(req, func(s *state, one *Schema) { out, missing = s.sourcesOf(one) })
	return &out, errors.Join(err, missing)
}

// partsHash is a hash of the parts of a schema. A hash never returns an error.
type partsHash struct {
	hash.Hash
	delimited bool // it also covers the lengths of texts and lists
}

func (h partsHash) add(texts ...string) {
	for _, text := range texts {
		h.delimit(len(text))
		_, _ = io.WriteString(h, text)
	}
}

// delimit adds a length, if the hash covers those.
func (h partsHash) delimit(length int) {
	if h.delimited {
		_, _ = h.Write(binary.AppendUvarint(nil, uint64(length)))
	}
}

// addFlag adds the byte 1 for true.
func (h partsHash) addFlag(set bool) {
	if set {
		h.add("\x01")
	} else {
		h.add("")
	}
}

func (h partsHash) addSet(set []string) {
	sorted := slices.Compact(slices.Sorted(slices.Values(set)))
	h.delimit(len(sorted))
	h.add(sorted...)
}

func (h partsHash) addMap(m map[string]string) {
	h.delimit(len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		h.add(key, m[key])
	}
}

// addJSON adds JSON from a client: its values one after the other, or the text itself if it has
// none of the expected values or too many to decode.
func addJSON[T interface{ addTo(h partsHash) }](h partsHash, text json.RawMessage) {
	h.addFlag(text != nil)
	if text == nil {
		return
	}
	var value T
	if countValues(text) > annotationValuesMax || json.Unmarshal(text, &value) != nil {
		h.add(string(text))
		return
	}
	h.add("") // an empty text distinguishes this case from the one above
	value.addTo(h)
}

type ruleSet struct {
	Migration []rule `json:"migrationRules"`
	Domain    []rule `json:"domainRules"`
	Encoding  []rule `json:"encodingRules"`
	EnableAt  string `json:"enableAt"`
}

type rule struct {
	Name      string            `json:"name"`
	Doc       string            `json:"doc"`
	Kind      string            `json:"kind"`
	Mode      string            `json:"mode"`
	Type      string            `json:"type"`
	Tags      []string          `json:"tags"`
	Params    map[string]string `json:"params"`
	Expr      string            `json:"expr"`
	OnSuccess string            `json:"onSuccess"`
	OnFailure string            `json:"onFailure"`
	Disabled  bool              `json:"disabled"`
}

func (s ruleSet) addTo(h partsHash) {
	for _, rules := range [][]rule{s.Migration, s.Domain, s.Encoding} {
		h.delimit(len(rules))
		for _, r := range rules {
			h.add(r.Name, r.Doc, cmp.Or(r.Kind, "TRANSFORM"), cmp.Or(r.Mode, "WRITEREAD"), r.Type)
			h.addSet(r.Tags)
			h.addMap(r.Params)
			h.add(r.Expr, r.OnSuccess, r.OnFailure)
			h.addFlag(r.Disabled)
		}
	}
	h.add(s.EnableAt)
}
