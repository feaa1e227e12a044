package move

import (
	"context"
	"strings"
	"testing"

	"tidewater/internal/objstore"
)

// distant is a store whose reads of large objects time out unless they name a length. The real
// clients allow more time only for a length that they know.
type distant struct{ objstore.Store }

func (d distant) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	body, err := d.Store.Get(ctx, key, offset, length)
	if length < 0 && len(body) > 1<<20 {
		return nil, objstore.ErrUnavailable
	}
	return body, err
}

// Shows that large objects move over a slow link, and that an object which grows after the list is
// copied whole.
func TestObjectsAreReadWithTheirLength(t *testing.T) {
	w := newWorld(t)
	w.put("a", "2.segment", strings.Repeat("s", 2<<20))
	w.put("a", "tail/1", strings.Repeat("t", 2<<20))
	w.put("a", "empty", "")
	want := w.contents(w.buckets["a"])
	want["manifest/1"] = "much longer than the list has said"
	cfg := w.config("a", once(func(_ string, c objstore.Call) bool { return c.Key == Prefix+"manifest/1" }, func() {
		w.put("a", "manifest/1", want["manifest/1"])
	}))
	o := w.options(cfg, "b")
	cfg.Home.Store, o.To.Store = distant{cfg.Home.Store}, distant{o.To.Store}
	o.Prepare = func(context.Context, Bucket) (Plan, error) {
		return Plan{Rewrite: func(_ context.Context, key string, body []byte) ([]byte, error) {
			if string(body) != want[strings.TrimPrefix(key, Prefix)] {
				t.Errorf("only %d bytes of %s were read", len(body), key)
			}
			return body, nil
		}}, nil
	}
	_, err := Run(t.Context(), cfg, o)
	w.must(err)
	w.wantAt("a", "b", want)
}
