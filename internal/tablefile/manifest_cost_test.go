package tablefile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/limit/turns"
	"tidewater/internal/testrace"
)

// manifestWith returns a manifest of one entry, whose data file has a list with these items.
func manifestWith(spec, list, itemFields string, items [][]byte) []byte {
	schema := fmt.Sprintf(`{"type":"record","name":"e","fields":[{"name":"status","type":"int"},{"name":"data_file","type":
		{"type":"record","name":"d","fields":[{"name":"file_format","type":"string"},
		{"name":"partition","type":{"type":"record","name":"p","fields":[]}},
		{"name":%q,"type":{"type":"array","items":{"type":"record","name":"i","fields":[%s]}}}]}}]}`, list, itemFields)
	entry := appendBytes(binary.AppendVarint(nil, int64(ice.EntryStatusADDED)), []byte(ice.ParquetFile))
	entry = slices.Concat(binary.AppendVarint(entry, int64(len(items))), bytes.Join(items, nil), []byte{0})
	return PlainAvro([][2]string{{"avro.schema", schema}, {"format-version", "2"}, {"content", "data"}, {"partition-spec", spec}}, 1, entry)
}

// The heap is the witness here: the library builds maps that no walk of the file can see. 15,000
// items are just beyond a size at which Go doubles a map.
func TestLibraryKeepsAtMost60PercentMoreThanTheBudgetCounts(t *testing.T) {
	testrace.SkipAllocations(t)
	const key, manifests = `{"name":"key","type":"int"}`, 10
	items := func(value []byte) (all [][]byte) {
		for i := range int64(15_000) {
			all = append(all, append(binary.AppendVarint(nil, i), value...))
		}
		return all
	}
	var days []string
	for i := range 3700 {
		days = append(days, fmt.Sprintf(`{"source-id":1,"field-id":%d,"name":"d","transform":"day"}`, 1000+i))
	}
	files := map[string][]byte{
		"a long spec":    manifestWith("["+strings.Join(days, ",")+"]", "value_counts", key, items(nil)[:1]),
		"counts":         manifestWith("[]", "value_counts", key, items(nil)),
		"bounds of keys": manifestWith("[]", "lower_bounds", key, items(nil)),
	}
	for _, n := range []int{0, 1, 17, 33, 129} {
		files[fmt.Sprintf("bounds of %d bytes", n)] = manifestWith("[]", "upper_bounds", key+`,{"name":"value","type":"bytes"}`,
			items(appendBytes(nil, make([]byte, n))))
	}
	for name, file := range files {
		budget, before := NewBudget(DecodedMax), liveBytes()
		var kept []ice.ManifestEntry
		for range manifests {
			m, err := budget.Open(t.Context(), file)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			entries, err := ice.ReadManifest(ice.NewManifestFile(2, "m.avro", 1, 0, 1).Build(), m, true)
			if m.Close(); err != nil || len(entries) != 1 {
				t.Fatalf("%s: %d entries, %v", name, len(entries), err)
			}
			entries[0].DataFile().LowerBoundValues()
			kept = append(kept, entries[0])
		}
		if live, cost := liveBytes()-before, budget.size-budget.left.Load(); 5*live > 8*cost {
			t.Errorf("%s: the entries keep %d bytes, and count as %d", name, live, cost)
		}
		runtime.KeepAlive(kept)
	}
}

// The estimates may be wrong. Shows that a long listing ends when the measured memory runs out,
// and that a small table still commits.
func TestLongListingEndsInAnOverload(t *testing.T) {
	pool := turns.NewPool(128 << 20)
	pool.Overloaded = func() bool { return true }
	ctx := pool.WithJob(t.Context(), func() string { return "" })
	budget, file := BudgetFor(turns.JobOf(ctx), DecodedMax), avroFile(t, recordSchema(), "null", 1000, nil)
	for opened := 0; ; opened++ {
		if _, err := budget.OpenReserved(ctx, file, new(turns.Reservation)); err != nil {
			if opened == 0 || opened > 10 || !errors.Is(err, turns.ErrOverloaded) || errors.Is(err, ErrRefused) {
				t.Errorf("after %d files: %v", opened, err)
			}
			return
		}
	}
}
