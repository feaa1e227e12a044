package schema

import (
	"cmp"
	"net/http"
	"strings"
)

func (r *Registry) postVersion(req *http.Request) (any, error) {
	var given Registration
	if err := r.body(req, &given); err != nil {
		return nil, err
	}
	v, err := r.Register(req.Context(), req.PathValue("subject"), &given, is(req, "normalize"))
	if err != nil {
		return nil, err
	}
	out := map[string]any{"id": v.ID}
	if IsNewer(req) { // without the text: clients would use it instead of their own, with which they may serialize
		out["guid"] = v.guid.String()
	}
	return out, nil
}

func (r *Registry) postLookup(req *http.Request) (any, error) {
	var given Schema
	if err := r.body(req, &given); err != nil {
		return nil, err
	}
	v, err := r.Lookup(req.Context(), req.PathValue("subject"), &given, is(req, "normalize"), is(req, "deleted"))
	if err != nil {
		return nil, err
	}
	return r.present(req, v)
}

func (r *Registry) deleteSubject(req *http.Request) (any, error) {
	return r.DeleteSubject(req.Context(), req.PathValue("subject"), ChangeOptionsOf(req).Permanent)
}

func (r *Registry) deleteVersion(req *http.Request) (any, error) {
	number, err := versionOf(req)
	if err != nil {
		return nil, err
	}
	return r.DeleteVersion(req.Context(), req.PathValue("subject"), number, ChangeOptionsOf(req).Permanent)
}

func (r *Registry) postCompatibility(req *http.Request) (any, error) {
	number := 0
	if req.PathValue("version") != "" {
		var err error
		if number, err = versionOf(req); err != nil {
			return nil, err
		}
	}
	var given Schema
	if err := r.body(req, &given); err != nil {
		return nil, err
	}
	reasons, err := r.Compatible(req.Context(), req.PathValue("subject"), number, &given, is(req, "normalize"))
	if err != nil {
		return nil, err
	}
	out := map[string]any{"is_compatible": len(reasons) == 0}
	if is(req, "verbose") {
		out["messages"] = append([]string{}, reasons...)
	}
	return out, nil
}

func (r *Registry) getConfig(req *http.Request) (any, error) {
	name := req.PathValue("subject")
	var out SubjectConfig
	return &out, r.look(req.Context(), func(s *state) error {
		own := s.configured(name)
		if own == nil && name != "" && !is(req, "defaultToGlobal") {
			return noConfig(name)
		}
		if own != nil {
			out = *own
		}
		out.Level = s.level(name)
		return nil
	})
}

func (r *Registry) putConfig(req *http.Request) (any, error) {
	// Requests and answers have different names for this field.
	var given struct {
		Level     Level `json:"compatibility,omitempty"`
		Normalize *bool `json:"normalize,omitempty"`
	}
	if err := r.body(req, &given); err != nil {
		return nil, err
	}
	given.Level = Level(strings.ToUpper(string(given.Level)))
	_, err := r.SetConfig(req.Context(), req.PathValue("subject"), &SubjectConfig{Level: given.Level, Normalize: given.Normalize})
	return given, err
}

func (r *Registry) deleteConfig(req *http.Request) (any, error) {
	before, err := r.SetConfig(req.Context(), req.PathValue("subject"), nil)
	return before, err
}

func (r *Registry) getMode(req *http.Request) (any, error) {
	name := req.PathValue("subject")
	var out modeValue
	return &out, r.look(req.Context(), func(s *state) error {
		if of := s.subjects[name]; name != "" && !is(req, "defaultToGlobal") && (of == nil || of.mode == "") {
			return noMode(name)
		}
		out.Mode = s.mode(name)
		return nil
	})
}

func (r *Registry) putMode(req *http.Request) (any, error) {
	var given modeValue
	if err := r.body(req, &given); err != nil {
		return nil, err
	}
	given.Mode = cmp.Or(Mode(strings.ToUpper(string(given.Mode))), "none")
	_, err := r.SetMode(req.Context(), req.PathValue("subject"), given.Mode, ChangeOptionsOf(req).Force)
	return given, err
}

func (r *Registry) deleteMode(req *http.Request) (any, error) {
	before, err := r.SetMode(req.Context(), req.PathValue("subject"), "", false)
	return modeValue{before}, err
}
