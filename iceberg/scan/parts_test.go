package scan

import (
	"bytes"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	"github.com/google/uuid"
)

// A copy keeps a key for each data file, and the reader a scope. Users choose what goes into both,
// so their sizes are fixed.
func TestKeysAndScopesStaySmall(t *testing.T) {
	file := func(path string) *entry {
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, path, ice.ParquetFile, nil, nil, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		return newEntry(b.Build(), 1)
	}
	long := strings.Repeat("x", 2000)
	keys := map[string]bool{}
	for _, p := range []*Part{
		{entry: file("a")}, {entry: file("b")}, {entry: file("a"), deletes: []*entry{file(long)}},
		{entry: file("a"), deletes: []*entry{file(long), file(long + "y")}},
	} {
		if keys[p.Key()] || len(p.Key()) > 32 {
			t.Errorf("a key of %d bytes, which another part has: %v", len(p.Key()), keys[p.Key()])
		}
		keys[p.Key()] = true
	}

	id, large := uuid.UUID{1}, bytes.Repeat([]byte{1}, 1<<20)
	if scopeOf(1, []any{id}) != scopeOf(1, []any{id[:]}) {
		t.Error("a uuid and its bytes have different scopes")
	}
	scopes := map[string]bool{}
	for _, s := range []string{
		scopeOf(1, []any{large}), scopeOf(2, []any{large}), scopeOf(1, []any{large[1:]}), scopeOf(1, []any{nil}), scopeOf(1, []any{""}),
		scopeOf(1, []any{"a", "bc"}), scopeOf(1, []any{"ab", "c"}),
	} {
		if scopes[s] || len(s) > 32 {
			t.Errorf("a scope of %d bytes, which other values have: %v", len(s), scopes[s])
		}
		scopes[s] = true
	}
}
