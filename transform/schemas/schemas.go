// Package schemas gives a transform's code access to the schema registry. It turns the calls of
// guest.Registry into requests of the registry's HTTP API.
package schemas

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"tidewater/transform/guest"
)

// ErrNotFound is the error of a RequestFunc that the registry has answered with 404.
var ErrNotFound = errors.New("not in the schema registry")

// RequestFunc sends a request with in as its JSON body, unless that is nil, and decodes the answer
// into out. It wraps guest.ErrUnavailable if a later attempt may succeed.
type RequestFunc func(ctx context.Context, method, path string, in, out any) error

// Registry implements guest.Registry. It has one caller at a time.
type Registry struct {
	// Read sends requests that change nothing.
	Read RequestFunc
	// Register adds a schema to a subject. If it is nil, nothing is written: a new schema gets an
	// id that only this Registry knows.
	Register func(ctx context.Context, subject, path string, in any) error

	invented      []guest.Schema // have the ids from math.MaxInt32 downwards
	inventedBytes int
}

// inventedMax and inventedBytesMax limit the schemas that a Registry without Register remembers.
const inventedMax, inventedBytesMax = 32, 8 << 20

// types are the names of guest.Schema.Type. The registry omits the first.
var types = []string{"AVRO", "PROTOBUF", "JSON"}

// document is a schema as the registry's API has it.
type document struct {
	ID         int32       `json:"id,omitempty"`
	Version    int32       `json:"version,omitempty"`
	Type       string      `json:"schemaType,omitempty"`
	Schema     string      `json:"schema"`
	References []reference `json:"references,omitempty"`
}

type reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}

func (d *document) forGuest() guest.SubjectSchema {
	s := guest.Schema{Type: int32(max(slices.Index(types, d.Type), 0)), Definition: d.Schema}
	for _, r := range d.References {
		s.References = append(s.References, guest.Reference(r))
	}
	return guest.SubjectSchema{Schema: s, ID: d.ID, Version: d.Version}
}

// Schema implements guest.Registry.
func (r *Registry) Schema(ctx context.Context, id int32) (guest.Schema, error) {
	if i := math.MaxInt32 - int(id); i < len(r.invented) {
		return r.invented[i], nil
	}
	var d document
	err := r.Read(ctx, http.MethodGet, fmt.Sprintf("/schemas/ids/%d", id), nil, &d)
	return d.forGuest().Schema, err
}

// Subject implements guest.Registry.
func (r *Registry) Subject(ctx context.Context, subject string, version int32) (guest.SubjectSchema, error) {
	which := "latest"
	if version >= 0 {
		which = strconv.Itoa(int(version))
	}
	var d document
	err := r.Read(ctx, http.MethodGet, "/subjects/"+url.PathEscape(subject)+"/versions/"+which, nil, &d)
	return d.forGuest(), err
}

// Create implements guest.Registry. Code usually calls it at each start, so a schema that the
// subject has already needs no right to write.
func (r *Registry) Create(ctx context.Context, subject string, s guest.Schema) (guest.SubjectSchema, error) {
	if s.Type < 0 || int(s.Type) >= len(types) {
		return guest.SubjectSchema{}, fmt.Errorf("schema type %d is unknown", s.Type)
	}
	in := document{Type: types[s.Type], Schema: s.Definition}
	for _, ref := range s.References {
		in.References = append(in.References, reference(ref))
	}
	var found document
	path := "/subjects/" + url.PathEscape(subject)
	err := r.Read(ctx, http.MethodPost, path, in, &found)
	switch {
	case !errors.Is(err, ErrNotFound):
	case r.Register == nil:
		return r.invent(s)
	default:
		// The answer to a registration may lack the version, so the schema is looked up again.
		if err = r.Register(ctx, subject, path+"/versions", in); err == nil {
			err = r.Read(ctx, http.MethodPost, path, in, &found)
		}
	}
	return found.forGuest(), err
}

func (r *Registry) invent(s guest.Schema) (guest.SubjectSchema, error) {
	i := slices.IndexFunc(r.invented, func(known guest.Schema) bool { return known.Type == s.Type && known.Definition == s.Definition })
	if i < 0 {
		size := r.inventedBytes + len(s.Definition)
		for _, ref := range s.References {
			size += len(ref.Name) + len(ref.Subject)
		}
		if i = len(r.invented); i == inventedMax || size > inventedBytesMax {
			return guest.SubjectSchema{}, fmt.Errorf("a test can create at most %d schemas, with %d MiB together: register them first",
				inventedMax, inventedBytesMax>>20)
		}
		r.invented, r.inventedBytes = append(r.invented, s), size
	}
	return guest.SubjectSchema{Schema: s, ID: int32(math.MaxInt32 - i), Version: 1}, nil
}
