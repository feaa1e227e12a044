package schema

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"tidewater/schema/language"
)

func (r *Registry) getContexts(req *http.Request) (any, error) {
	out := []string{"."}
	err := r.look(req.Context(), func(s *state) error {
		for _, name := range s.names(false) {
			if context, _, ok := strings.Cut(strings.TrimPrefix(name, ":"), ":"); ok && strings.HasPrefix(name, ":.") {
				out = append(out, context)
			}
		}
		return nil
	})
	slices.Sort(out)
	return slices.Compact(out), err
}

// listFilter says which elements of a list the client requests. The query is parsed once, because
// it may be as long as the list.
type listFilter struct {
	prefix                           string // of subjects
	deleted, deletedOnly, latestOnly bool
}

func listFilterOf(req *http.Request) listFilter {
	c := listFilter{deletedOnly: is(req, "deletedOnly"), latestOnly: is(req, "latestOnly")}
	c.deleted = c.deletedOnly || is(req, "deleted")
	c.prefix = strings.TrimPrefix(req.URL.Query().Get("subjectPrefix"), ":*:") // which stands for all contexts
	return c
}

func (r *Registry) getSubjects(req *http.Request) (any, error) {
	var out []string
	c := listFilterOf(req)
	err := r.look(req.Context(), func(s *state) error {
		for _, name := range s.names(c.deleted) {
			if strings.HasPrefix(name, c.prefix) && (!c.deletedOnly || len(s.find(name, false)) == 0) {
				out = append(out, name)
			}
		}
		return nil
	})
	return page(req, out), err
}

func (r *Registry) getSchemas(req *http.Request) (any, error) {
	var out []*Version
	c := listFilterOf(req)
	err := r.look(req.Context(), func(s *state) error {
		for _, name := range s.names(c.deleted) {
			if !strings.HasPrefix(name, c.prefix) {
				continue
			}
			versions := s.find(name, c.deleted)
			if c.latestOnly {
				versions = versions[len(versions)-1:]
			}
			out = append(out, versions...)
		}
		out = page(req, out)
		return nil
	})
	return out, err
}

func (r *Registry) getVersions(req *http.Request) (any, error) {
	var out []int
	name, c := req.PathValue("subject"), listFilterOf(req)
	err := r.look(req.Context(), func(s *state) error {
		for _, v := range s.find(name, c.deleted) {
			if !c.deletedOnly || v.Deleted {
				out = append(out, v.Version)
			}
		}
		if len(out) == 0 {
			return noSubject(name)
		}
		return nil
	})
	return page(req, out), err
}

func (r *Registry) getVersion(req *http.Request) (any, error) {
	name := req.PathValue("subject")
	number, err := versionOf(req)
	if err != nil {
		return nil, err
	}
	var v *Version
	err = r.look(req.Context(), func(s *state) error {
		if len(s.find(name, is(req, "deleted"))) == 0 {
			return noSubject(name)
		}
		if v = s.version(name, number, is(req, "deleted")); v == nil {
			return noVersion(number)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return r.present(req, v)
}

// present returns a version in the form that the client requests.
func (r *Registry) present(req *http.Request, v *Version) (_ *Version, err error) {
	out := *v
	out.addGUID(req)
	out.Text, err = r.format(req, &v.Schema)
	return &out, err
}

// format returns a schema's text in the form that the client requests.
func (r *Registry) format(req *http.Request, one *Schema) (string, error) {
	if req.URL.Query().Get("format") != "serialized" {
		return one.Text, nil
	}
	again, err := r.read(req.Context(), one, false)
	if err != nil {
		return "", err
	}
	if s, ok := again.parsed.(language.Serialized); ok {
		var text string
		err = r.work(req.Context(), func() (err error) {
			text, err = s.Serialized()
			return err
		})
		return text, err
	}
	return one.Text, nil
}

func (r *Registry) getText(req *http.Request) (any, error) {
	v, err := r.getVersion(req)
	if err != nil {
		return nil, err
	}
	return rawSchemaText(v.(*Version).Text), nil
}

func (r *Registry) getUsers(req *http.Request) (any, error) {
	v, err := r.getVersion(req)
	if err != nil {
		return nil, err
	}
	out := []int{}
	err = r.look(req.Context(), func(s *state) error {
		for _, user := range s.users(v.(*Version).Subject, []*Version{v.(*Version)}, false) {
			out = append(out, user.ID)
		}
		return nil
	})
	return out, err
}

func (r *Registry) byID(req *http.Request, fn func(s *state, id int, one *Schema)) error {
	id, err := strconv.Atoi(req.PathValue("id"))
	if err != nil {
		return fault(http.StatusNotFound, "HTTP 404 Not Found: '%s' is not a schema id", req.PathValue("id"))
	}
	return r.lookLoaded(req.Context(), func(s *state) error {
		one := s.byID[id]
		if one == nil {
			return fault(codeNoSchema, "Schema %d not found", id)
		}
		fn(s, id, one)
		return nil
	})
}

func (r *Registry) getByID(req *http.Request) (any, error) {
	var out struct {
		Schema
		NewestID int `json:"maxId,omitempty"`
	}
	err := r.byID(req, func(s *state, _ int, one *Schema) {
		out.Schema = *one
		if out.addGUID(req); is(req, "fetchMaxId") {
			out.NewestID = s.newestID
		}
	})
	if err != nil {
		return nil, err
	}
	out.Text, err = r.format(req, &out.Schema)
	return &out, err
}

func (r *Registry) getTextByID(req *http.Request) (any, error) {
	var one Schema
	if err := r.byID(req, func(_ *state, _ int, found *Schema) { one = *found }); err != nil {
		return nil, err
	}
	text, err := r.format(req, &one)
	return rawSchemaText(text), err
}

// Sources is a schema with the texts that it needs, in the form for a language.Parser.
type Sources struct {
	Language   language.Name     `json:"schemaType"`
	Text       string            `json:"schema"`
	References []language.Source `json:"references"`
}

func (r *Registry) getSources(req *http.Request) (any, error) {
	var (
		out     Sources
		missing error
	)
	err := r.byID(req, func(s *state, _ int, one *Schema) { out, missing = s.sourcesOf(one) })
	return &out, errors.Join(err, missing)
}

func (s *state) sourcesOf(one *Schema) (out Sources, err error) {
	out.Language, out.Text = cmp.Or(one.Language, language.Avro), one.Text
	if _, out.References, err = s.resolve(one.References); err != nil {
		return out, cmp.Or(s.incomplete, err)
	}
	return out, checkNeeded(out.Text, out.References)
}

// subjectVersion identifies a version.
type subjectVersion struct {
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// places returns the versions that have the schema which a request names by its id or GUID.
func (r *Registry) places(req *http.Request) (out []subjectVersion, err error) {
	only, c := req.URL.Query().Get("subject"), listFilterOf(req)
	var incomplete error
	collect := func(s *state, fits func(id int) bool) {
		incomplete = s.incomplete
		// Any producer can make a policy ask for one subject, so that must not sort all of them.
		names := []string{only}
		if only == "" {
			names = s.names(c.deleted)
		}
		for _, name := range names {
			for _, v := range s.find(name, c.deleted) {
				if fits(v.ID) {
					out = append(out, subjectVersion{name, v.Version})
				}
			}
		}
	}
	if req.PathValue("guid") != "" {
		err = r.byGUID(req, func(s *state, one *Schema) {
			collect(s, func(id int) bool { return s.byID[id] != nil && s.byID[id].guid == one.guid })
		})
	} else {
		err = r.byID(req, func(s *state, want int, _ *Schema) { collect(s, func(id int) bool { return id == want }) })
	}
	return out, cmp.Or(err, incomplete)
}

func (r *Registry) getVersionsByID(req *http.Request) (any, error) {
	out, err := r.places(req)
	return page(req, out), err
}

func (r *Registry) getSubjectsByID(req *http.Request) (any, error) {
	places, err := r.places(req)
	var out []string
	for _, p := range places {
		out = append(out, p.Subject)
	}
	return page(req, slices.Compact(out)), err
}
