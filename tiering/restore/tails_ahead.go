package restore

import (
	"context"
	"path"
	"strings"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// aheadObjectsMax and aheadBytesMax limit the tail objects that are read ahead at a time.
const aheadObjectsMax, aheadBytesMax = 64, 64 << 20

// tailsAhead is a Store that reads tail objects ahead. A broker with a slow partition keeps
// thousands of them, and their reader requests one after the other.
//
// It remembers only objects that it got, and these never change. For all others the reader gets the
// store's own answer, so a failure here cannot end a log early. It has one caller at a time.
type tailsAhead struct {
	objstore.Store
	cfg    *Config
	layout manifest.Layout
	bodies map[string][]byte // by key
}

// tailStore returns the store from which to read the tail objects of an incarnation.
func (cfg *Config) tailStore(l manifest.Layout) objstore.Store {
	if cfg.AtOnce == nil {
		return cfg.Store
	}
	return &tailsAhead{Store: cfg.Store, cfg: cfg, layout: l}
}

func (s *tailsAhead) isTail(key string) bool {
	rest, ok := strings.CutPrefix(key, s.layout.TailsPrefix())
	return ok && strings.Count(rest, "/") == 1 // series/number; manifests are one level deeper
}

// Get implements objstore.Store.
func (s *tailsAhead) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if offset != 0 || length >= 0 || !s.isTail(key) {
		return s.Store.Get(ctx, key, offset, length)
	}
	if body := s.bodies[key]; body != nil {
		delete(s.bodies, key)
		return body, nil
	}
	body, err := s.Store.Get(ctx, key, 0, -1)
	if err == nil && len(s.bodies) == 0 {
		s.readAfter(ctx, key)
	}
	return body, err
}

// readAfter reads the objects that follow a key in its series.
func (s *tailsAhead) readAfter(ctx context.Context, key string) {
	page, err := s.List(ctx, path.Dir(key)+"/", key, aheadObjectsMax)
	if err != nil {
		return
	}
	var keys []string
	var bytes int64
	for _, o := range page.Objects {
		if bytes += o.Size; bytes <= aheadBytesMax && s.isTail(o.Key) {
			keys = append(keys, o.Key)
		}
	}
	bodies := make([][]byte, len(keys))
	_ = s.cfg.Each(ctx, len(keys), func(ctx context.Context, i int) error {
		if body, err := s.Store.Get(ctx, keys[i], 0, -1); err == nil {
			bodies[i] = body
		}
		return nil
	})
	s.bodies = map[string][]byte{}
	for i, body := range bodies {
		if body != nil {
			s.bodies[keys[i]] = body
		}
	}
}
