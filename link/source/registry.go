package source

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"strings"

	"tidewater/schema"
)

const (
	// versionsAtOnce is the largest page, and versionsMax limits all pages together.
	versionsAtOnce, versionsMax = 500, 100_000
	// After a page below smallPageBytes, one with twice the versions is likely to fit.
	smallPageBytes = schema.AnswerBytesMax / 4
	// levelBytesMax limits the response with a compatibility level.
	levelBytesMax = 1 << 20
)

// Registry reads the schema registry of a source, by Confluent's HTTP API.
type Registry struct {
	keys   registryKeys
	client *http.Client
	// listBytesMax limits a page, and the memory of all pages together.
	listBytesMax int64
}

// VersionName identifies a version in its registry.
type VersionName struct {
	Subject string
	Version int
}

// OpenRegistry returns a client of cfg.Registry. Close it.
func OpenRegistry(cfg Config) (*Registry, error) {
	e, err := cfg.entryFor()
	if err != nil {
		return nil, err
	}
	keys, base := e.Registry, strings.TrimRight(cfg.Registry, "/")
	if keys != (registryKeys{}) && strings.TrimRight(keys.URL, "/") != base {
		return nil, e.errorf("the url of its registry is not %s; correct it, or --source-registry", base)
	}
	client, err := keys.Certificates.httpClient()
	if err != nil {
		return nil, e.errorf("registry: %v", err)
	}
	keys.URL = base
	return &Registry{keys: keys, client: client, listBytesMax: keptBytesMax}, nil
}

// Close closes the connections.
func (r *Registry) Close() { r.client.CloseIdleConnections() }

// get passes the body at a path to read, if the registry has that path. Its errors do not quote the
// body, because the URL can be that of any service.
func (r *Registry) get(ctx context.Context, path string, bytesMax int64, read func(*json.Decoder) error) (found bool, _ error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.keys.URL+path, nil)
	if err != nil {
		return false, err
	}
	if req.Header.Set("Accept", "application/vnd.schemaregistry.v1+json"); r.keys.User != "" {
		req.SetBasicAuth(r.keys.User, r.keys.Password)
	}
	resp, err := r.client.Do(req)
	if err != nil {
		return false, fmt.Errorf("reach the source's registry: %w", err)
	}
	defer func() { _ = resp.Body.Close() }()
	body := &io.LimitedReader{R: resp.Body, N: bytesMax}
	if resp.StatusCode == http.StatusUnprocessableEntity && strings.HasPrefix(path, "/schemas?") { // how Tidewater refuses a large page
		return false, fmt.Errorf("the source's registry answers GET %.200s with status %d: %w", path, resp.StatusCode, ErrTooLarge)
	}
	if found = resp.StatusCode == http.StatusOK; !found && resp.StatusCode != http.StatusNotFound {
		return false, fmt.Errorf("the source's registry answers GET %.200s with status %d; "+
			"check --source-registry, the login in link-keys-file, and its right to read schemas", path, resp.StatusCode)
	}
	if found && read != nil {
		if err := read(json.NewDecoder(body)); err != nil && body.N == 0 {
			return false, fmt.Errorf("read %.200s of the source's registry, up to %d bytes: %w", path, bytesMax, ErrTooLarge)
		} else if err != nil {
			return false, fmt.Errorf("read %.200s of the source's registry, up to %d bytes: %.200s", path, bytesMax, err)
		}
	}
	_, _ = io.Copy(io.Discard, body) // so that the connection stays open
	return found, nil
}

// Has reports whether the registry has something at a path.
func (r *Registry) Has(ctx context.Context, path string) (bool, error) {
	return r.get(ctx, path, levelBytesMax, nil)
}

// Level returns a subject's own compatibility level, or the global one for "". It may be empty.
func (r *Registry) Level(ctx context.Context, subject string) (schema.Level, error) {
	var config schema.SubjectConfig
	_, err := r.get(ctx, strings.TrimSuffix("/config/"+url.PathEscape(subject), "/"), levelBytesMax, func(d *json.Decoder) error { return d.Decode(&config) })
	return config.Level, err
}

// Versions returns all versions. Not all registries flag the softly deleted ones, so Deleted is set
// if only one of the two lists has a version. That also happens to one that is just being added.
func (r *Registry) Versions(ctx context.Context) (map[VersionName]*schema.Version, error) {
	all, err := r.list(ctx, true)
	if err != nil {
		return nil, err
	}
	live, err := r.list(ctx, false)
	if err != nil {
		return nil, err
	}
	for name, v := range all {
		v.Deleted = live[name] == nil
	}
	for name, v := range live {
		if all[name] == nil {
			all[name], v.Deleted = v, true
		}
	}
	return all, nil
}

// list reads pages until one has nothing new. A registry may return smaller pages, or ignore them.
func (r *Registry) list(ctx context.Context, deleted bool) (map[VersionName]*schema.Version, error) {
	l := versionList{all: map[VersionName]*schema.Version{}, byID: map[int]*schema.Schema{}, bytesMax: r.listBytesMax}
	for limit := versionsAtOnce; ; {
		before := len(l.all)
		path := fmt.Sprintf("/schemas?deleted=%t&offset=%d&limit=%d", deleted, before, limit)
		switch found, err := r.get(ctx, path, r.listBytesMax, l.readPage); {
		case errors.Is(err, ErrTooLarge) && limit > 1:
			limit /= 2
		case !found:
			return nil, cmp.Or(err, errors.New("the source's registry lacks GET /schemas; check --source-registry"))
		case len(l.all) == before:
			return l.all, nil
		case l.pageBytes < smallPageBytes:
			limit = min(2*limit, versionsAtOnce)
		}
	}
}

// versionList collects the pages of a list.
type versionList struct {
	all       map[VersionName]*schema.Version
	byID      map[int]*schema.Schema // the first schema with each id
	keptBytes int64
	bytesMax  int64 // limits keptBytes
	pageBytes int64 // of the last complete page
}

func (l *versionList) readPage(d *json.Decoder) error {
	if begin, err := d.Token(); err != nil || begin != json.Delim('[') {
		return errors.New("want a JSON array")
	}
	for n := 0; d.More(); n++ {
		v, start := &schema.Version{}, d.InputOffset()
		if err := d.Decode(v); err != nil {
			return err
		}
		l.add(v, d.InputOffset()-start)
		if max(n, len(l.all)) > versionsMax || l.keptBytes > l.bytesMax {
			return fmt.Errorf("it has more than %d versions, or they are too large", versionsMax)
		}
	}
	l.pageBytes = d.InputOffset()
	_, err := d.Token() // fails if the array is cut off
	return err
}

// add keeps a version, unless the list has it. Versions with the same schema share its memory.
func (l *versionList) add(v *schema.Version, encodedBytes int64) {
	name := VersionName{v.Subject, v.Version}
	if l.all[name] != nil {
		return
	}
	l.all[name] = v
	// The id alone proves nothing: each context of a registry assigns its own ids.
	if first := l.byID[v.ID]; first == nil {
		l.byID[v.ID] = &v.Schema
	} else if reflect.DeepEqual(first, &v.Schema) {
		v.Schema = *first
		l.keptBytes += entryBytes + int64(len(v.Subject))
		return
	}
	l.keptBytes += encodedBytes + entryBytes*int64(len(v.References))
}
