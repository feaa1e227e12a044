package schema

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
)

// metadata is what clients store with a schema.
type metadata struct {
	Tags       map[string][]string `json:"tags"`
	Properties map[string]string   `json:"properties"`
	Sensitive  []string            `json:"sensitive"`
}

func (m metadata) addTo(h partsHash) {
	h.delimit(len(m.Tags))
	for _, key := range slices.Sorted(maps.Keys(m.Tags)) {
		h.add(key)
		h.addSet(m.Tags[key])
	}
	h.addMap(m.Properties)
	h.addSet(m.Sensitive)
}

// getByMetadata returns the newest version that has certain properties.
func (r *Registry) getByMetadata(req *http.Request) (any, error) {
	name, keys, values := req.PathValue("subject"), req.URL.Query()["key"], req.URL.Query()["value"]
	if len(keys) != len(values) {
		return nil, fault(http.StatusBadRequest, "There are %d keys and %d values: give each key a value", len(keys), len(values))
	}
	var versions []*Version
	if err := r.look(req.Context(), func(s *state) error {
		if versions = s.find(name, is(req, "deleted")); len(versions) == 0 {
			return noSubject(name)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	for _, v := range slices.Backward(versions) {
		free, err := take(req.Context(), r.reading)
		if err != nil {
			return nil, err
		}
		var has metadata
		valid := countValues(v.Metadata) <= annotationValuesMax && json.Unmarshal(v.Metadata, &has) == nil
		if free(); !valid { // it has none, or those of another client
			continue
		}
		i := 0
		for ; i < len(keys) && has.Properties[keys[i]] == values[i]; i++ {
		}
		if i == len(keys) {
			return r.present(req, v)
		}
	}
	return nil, fault(codeNoSchema, "No version of subject '%s' has this metadata", name)
}
