package registry

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"

	"tidewater/schema"
)

// schemaPath matches the start of a path that names a schema as a record does.
var schemaPath = regexp.MustCompile(`^/schemas/(ids/[0-9]{1,10}|guids/[0-9a-fA-F-]{36})\b`)

// Follow calls schema.Registry.Follow on the leader.
func (r *Registry) Follow(ctx context.Context, f schema.FollowRequest) (out schema.FollowResult, err error) {
	err = r.call(ctx, followMethod, f, &out)
	return out, err
}

// OnMissing sets the function that looks for a schema at the source of a link, before the registry
// answers that there is none. It gets /schemas/ids/ID or /schemas/guids/GUID. After an error of
// find, the client has to try again.
func (r *Registry) OnMissing(find func(ctx context.Context, path string) error) { r.find.Store(&find) }

// link implements schema.Config.Link.
func (r *Registry) link() string {
	for _, l := range r.cfg.View().Links() {
		if l.Registry != "" {
			return l.Name
		}
	}
	return ""
}

// doOrFind answers a request of the HTTP API on this broker.
func (r *Registry) doOrFind(q *http.Request) schema.Answer {
	a, find := r.here.Do(q), r.find.Load()
	if a.Status != http.StatusNotFound || q.Method != http.MethodGet || find == nil || r.link() == "" {
		return a
	}
	path := schemaPath.FindString(q.URL.Path)
	if path == "" {
		return a
	}
	// If only the rest of the path is unknown, a client must not cause a listing of the source.
	bare := q.Clone(q.Context())
	if bare.URL = (&url.URL{Path: path}); r.here.Do(bare).Status == http.StatusOK {
		return r.here.Do(q) // the schema may have just arrived
	}
	if err := (*find)(q.Context(), path); err != nil {
		// Not wrapped: with the status of a refusal inside it, a table would give the schema up.
		return schema.Refuse(errors.New(err.Error()))
	}
	return r.here.Do(q)
}
