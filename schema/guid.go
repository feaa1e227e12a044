package schema

import (
	"cmp"
	"crypto/md5"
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
)

// guid identifies a schema by its contents. It is the same in all registries, and some serializers
// write it to a record's header. It is computed with MD5, as in Confluent's registry, so it proves
// nothing about the author of a schema.
type guid [md5.Size]byte

func (g guid) String() string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", g[:4], g[4:6], g[6:8], g[8:10], g[10:])
}

func (s *Schema) newGUID() (g guid) {
	h := md5.New() // never returns an error
	_, _ = io.WriteString(h, s.Text)
	for _, r := range s.References {
		_, _ = h.Write(binary.BigEndian.AppendUint32([]byte(r.Name+r.Subject), uint32(r.Version)))
	}
	addJSON[metadata](h, s.Metadata)
	addJSON[ruleSet](h, s.Rules)
	return guid(h.Sum(nil))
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
		oldest := math.MaxInt // a text may be a valid schema in two languages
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

// addJSON adds JSON from a client: its values one after the other, or the text itself if it has
// none of the expected values or too many to decode.
func addJSON[T interface{ addTo(h hash.Hash) }](h hash.Hash, text json.RawMessage) {
	if text == nil {
		return
	}
	_, _ = h.Write([]byte{1})
	var value T
	if countValues(text) > annotationValuesMax || json.Unmarshal(text, &value) != nil {
		_, _ = h.Write(text)
		return
	}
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

func (s ruleSet) addTo(h hash.Hash) {
	for _, r := range slices.Concat(s.Migration, s.Domain, s.Encoding) {
		_, _ = io.WriteString(h, r.Name+r.Doc+cmp.Or(r.Kind, "TRANSFORM")+cmp.Or(r.Mode, "WRITEREAD")+r.Type)
		addSet(h, r.Tags)
		addMap(h, r.Params)
		_, _ = io.WriteString(h, r.Expr+r.OnSuccess+r.OnFailure)
		if r.Disabled {
			_, _ = h.Write([]byte{1})
		}
	}
	_, _ = io.WriteString(h, s.EnableAt)
}

func addSet(h hash.Hash, set []string) {
	for _, one := range slices.Compact(slices.Sorted(slices.Values(set))) {
		_, _ = io.WriteString(h, one)
	}
}

func addMap(h hash.Hash, m map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		_, _ = io.WriteString(h, key+m[key])
	}
}
