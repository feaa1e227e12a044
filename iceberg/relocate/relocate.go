// Package relocate gives the files of Iceberg tables the paths of another bucket. It rewrites the
// catalog's pointers, metadata files, manifest lists, manifests and delete files, one at a time and
// in any order. A bucket move (tiering/move) calls it for each object that it copies.
//
// Only paths change, and the lengths of the files that have them. Keys, snapshot ids and data files
// stay, so every snapshot reads as before. The result depends only on the old bucket's objects.
//
// There are no goroutines. A mutex guards each cache.
package relocate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"tidewater/catalog/server"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// cachedMax bounds a cache. Snapshots share most of their manifests and delete files.
const cachedMax = 100_000

// cache has facts about rewritten objects, by key. It forgets all of them when it is full.
type cache[V any] struct {
	mu    sync.Mutex
	byKey map[string]V
}

func (c *cache[V]) get(key string) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, ok := c.byKey[key]
	return v, ok
}

func (c *cache[V]) put(key string, v V) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey == nil || len(c.byKey) >= cachedMax {
		c.byKey = map[string]V{}
	}
	c.byKey[key] = v
}

// Rewriter rewrites the objects of one bucket. It is safe for concurrent use.
type Rewriter struct {
	// Store is the old bucket. From and To are the URIs of both buckets, as objstore.Config.Root
	// returns them.
	Store    objstore.Store
	From, To string
	// Prefix is the folder that moves, with a slash at the end. Paths outside it stay.
	Prefix string
	// Without are the folders of tables that stay behind, below the warehouse. Their files are copied
	// as they are, and their pointers keep the paths of the old bucket.
	Without []string

	lengths     cache[int64] // of manifests
	deleteFiles cache[deleteFile]
}

// Rewrite returns the bytes that an object has in the new bucket.
// If a table's object cannot be rewritten, the error names the folder to add to Without.
func (r *Rewriter) Rewrite(ctx context.Context, key string, body []byte) ([]byte, error) {
	body, err := r.rewrite(ctx, key, body)
	if err == nil || ctx.Err() != nil || errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDenied) {
		return body, err
	}
	return nil, withRemedy(key, err)
}

func withRemedy(key string, err error) error {
	_, inside, _ := strings.Cut(key, warehouse)
	return fmt.Errorf("%w; or add --without-tables %s, which leaves this table in the old bucket", err, strings.TrimSuffix(path.Dir(inside), "/metadata"))
}

// warehouse is part of all keys of tables.
const warehouse = "/warehouse/"

// leftBehind reports whether a key is in one of the folders of Without.
func (r *Rewriter) leftBehind(key string) bool {
	_, inside, _ := strings.Cut(key, warehouse)
	return slices.ContainsFunc(r.Without, func(folder string) bool { return strings.HasPrefix(inside, strings.Trim(folder, "/")+"/") })
}

func (r *Rewriter) rewrite(ctx context.Context, key string, body []byte) ([]byte, error) {
	switch {
	// All files of such a table keep their paths. With some of them changed, its deleted rows would
	// come back.
	case !strings.Contains(key, warehouse), r.leftBehind(key):
		return body, nil
	case strings.HasSuffix(key, ".metadata.json"):
		return r.metadata(body), nil
	case isManifest(key):
		if r.From == r.To {
			return body, nil
		}
		return r.avro(ctx, body, true)
	case path.Ext(key) == ".parquet", bytes.HasPrefix(body, []byte(parquetMagic)), bytes.HasPrefix(body, []byte(puffinMagic)):
		if r.From == r.To {
			return body, nil
		}
		return r.deletesOrSame(ctx, body)
	}
	return r.pointer(ctx, key, body)
}

// isManifest reports whether a key is that of a manifest or a manifest list.
func isManifest(key string) bool {
	return path.Ext(key) == ".avro" && path.Base(path.Dir(key)) == "metadata"
}

// moved returns the key and the new URI of a location, or false if it does not move.
func (r *Rewriter) moved(location string) (key, to string, ok bool) {
	key, ok = objstore.KeyOf(r.From, location)
	if !ok || !strings.HasPrefix(key, r.Prefix) || r.leftBehind(key) {
		return "", location, false
	}
	return key, r.To + "/" + key, true
}

func (r *Rewriter) pointer(ctx context.Context, key string, body []byte) ([]byte, error) {
	p, err := server.ReadPointer(key, body)
	if p == nil || p.Metadata == "" {
		return body, err
	}
	// Outside the warehouse, rewrite leaves a table's metadata as they are.
	if file, to, _ := r.moved(p.Metadata); strings.Contains(file, warehouse) {
		p.Metadata = to
		return p.Encode()
	}
	if old, _ := objstore.KeyOf(r.From, p.Metadata); p.Next == "" || r.leftBehind(old) {
		return body, nil
	}
	// The catalog could not load the table after the move, unless a later pointer replaces this one.
	if _, err = r.Store.Head(ctx, p.Next); errors.Is(err, objstore.ErrNotFound) {
		return nil, fmt.Errorf("the table at %s is outside the warehouse, so it cannot move: drop it from the catalog first", p.Metadata)
	}
	return body, err
}

var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// metadata rewrites each string of a metadata file that is a path: the location, manifest lists,
// earlier metadata files, statistics, and properties such as write.data.path.
func (r *Rewriter) metadata(body []byte) []byte {
	if r.From == r.To {
		return body
	}
	return jsonString.ReplaceAllFunc(body, func(quoted []byte) []byte {
		var text string
		if json.Unmarshal(quoted, &text) != nil {
			return quoted
		}
		if _, to, ok := r.moved(text); ok {
			quoted, _ = json.Marshal(to) // a string always has a JSON form
		}
		return quoted
	})
}

// avro rewrites a manifest or, if lists is true, a manifest list.
func (r *Rewriter) avro(ctx context.Context, body []byte, lists bool) ([]byte, error) {
	var entries []entry
	edited, err := tablefile.Edit(body, tablefile.Edits{
		Entry: func() { entries = append(entries, entry{}) },
		Text: func(field, value string) string {
			key, to, _ := r.moved(value)
			switch field {
			case "manifest_path", "data_file.file_path":
				entries[len(entries)-1].key = key
				return to
			case "data_file.referenced_data_file":
				return to
			}
			return value
		},
		Number: func(field string, value int64) (int64, error) {
			switch e := &entries[len(entries)-1]; {
			case field == "status":
				e.status = value
			case field == "data_file.content":
				e.content = value
			// The specification puts a manifest's path before its length.
			case field == "manifest_length" && e.key != "" && lists:
				return r.length(ctx, e.key, value)
			}
			return value, nil
		},
	})
	if errors.Is(err, tablefile.ErrRefused) {
		err = fmt.Errorf("%w; if no table needs it, delete it", err)
	}
	if err != nil || !slices.ContainsFunc(entries, entry.liveDeletes) {
		return edited, err
	}
	return r.describeDeletes(ctx, edited, entries)
}

// length returns the length that a manifest has in the new bucket. Engines read only that many
// bytes of it.
func (r *Rewriter) length(ctx context.Context, key string, old int64) (int64, error) {
	if n, known := r.lengths.get(key); known {
		return n, nil
	}
	body, err := r.Store.Get(ctx, key, 0, tablefile.BytesMax)
	if errors.Is(err, objstore.ErrNotFound) {
		return old, nil // the list belongs to an expired snapshot
	}
	if err == nil && isManifest(key) {
		body, err = r.avro(ctx, body, false)
	} else if err == nil {
		err = errors.New("it is no .avro file in a folder named metadata, so its paths would stay: rewrite the table's manifests there")
	}
	if err != nil {
		return 0, fmt.Errorf("manifest %s: %w", key, err)
	}
	r.lengths.put(key, int64(len(body)))
	return int64(len(body)), nil
}
