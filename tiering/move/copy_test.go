package move

import (
	"context"
	"strings"
	"sync"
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
	want["manifest/1"] = strings.Repeat("m", 2<<20) // much longer than the list has said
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

// Shows that a Parquet file with paths inside is rewritten, also if the new bucket has a copy of
// the old bytes.
func TestParquetFileThatChangesIsRewritten(t *testing.T) {
	w := newWorld(t)
	w.put("a", "data.parquet", "rows")
	w.put("a", "deletes.parquet", "in a")
	want := w.contents(w.buckets["a"])
	want["deletes.parquet"] = "in b"
	cfg := w.config("a", nil)
	o := w.options(cfg, "b")
	// An earlier run has copied both files as they are.
	earlier := sync.OnceFunc(func() {
		w.put("b", "data.parquet", "rows")
		w.put("b", "deletes.parquet", "in a")
	})
	o.Progress = func(p Progress) {
		if p.Stage == StageCopy {
			earlier()
		}
	}
	o.Prepare = func(context.Context, Bucket) (Plan, error) {
		return Plan{
			Verbatim: func(_ context.Context, key string, _ int64) (bool, error) { return key == Prefix+"data.parquet", nil },
			Rewrite: func(_ context.Context, key string, body []byte) ([]byte, error) {
				if key == Prefix+"data.parquet" {
					t.Error("the data file was read, although the new bucket has it")
				}
				return []byte(strings.ReplaceAll(string(body), "in a", "in b")), nil
			},
		}, nil
	}
	_, err := Run(t.Context(), cfg, o)
	w.must(err)
	w.wantAt("a", "b", want)
}

func TestHugeObjectOfAnyNameIsNotReadWhole(t *testing.T) {
	m := &mover{Plan: Plan{Verbatim: func(context.Context, string, int64) (bool, error) { return true, nil }}}
	if same, err := m.verbatim(t.Context(), objstore.Info{Key: Prefix + "x.orc", Size: 1 << 40}, false); !same || err != nil {
		t.Errorf("got %t, %v", same, err)
	}
}
