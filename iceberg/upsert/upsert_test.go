package upsert

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	ice "github.com/apache/iceberg-go"
	"github.com/cockroachdb/pebble/v2/vfs"

	"tidewater/iceberg/scan"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, cfg Config) *IndexStore {
	cfg.Dir, cfg.FS = "keys", vfs.NewMem()
	s, err := Open(cfg)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

// A locator finds the same positions as a search through all rows, whatever their order, and also
// if an id is in the file twice.
func TestLocatorFindsEveryRow(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		random := func(n int) (ids []RowID) {
			for range n {
				ids = append(ids, RowID{rng.Int32N(3), rng.Int64N(1000) - 70})
			}
			return ids
		}
		rows, ids := random(rng.IntN(2000)), random(1<<rng.IntN(11))
		if seed%2 == 0 {
			slices.SortFunc(rows, RowID.compare)
		}
		slices.SortFunc(ids, RowID.compare)
		ids = slices.Compact(ids)
		var l locator
		var want, got []int64
		for position, id := range rows {
			if l = l.add(int64(position), id); slices.Contains(ids, id) {
				want = append(want, int64(position))
			}
		}
		l.sort()
		l.find(ids, func(position int64) { got = append(got, position) })
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Fatalf("seed %d: the positions are %v, want %v", seed, got, want)
		}
	}
}

func entries(n int) (all []indexEntry, keys []keyHash) {
	for i := range n {
		all = append(all, indexEntry{key: keyHash{uint64(i), 1}, row: RowID{int32(i % 3), int64(i) << 20}, millis: int64(i) - 1, gone: i%2 == 0})
		keys = append(keys, all[i].key, keyHash{uint64(i), 2})
	}
	return all, keys
}

// An index returns what it has got, and nothing of another index.
func TestIndexesAreSeparate(t *testing.T) {
	s := open(t, Config{DiskBytes: 1 << 30})
	all, keys := entries(batchKeys + 5)
	var indexes []*index
	for _, n := range []int{7, len(all), 0} {
		x, err := s.newIndex(0)
		must(t, err)
		must(t, x.put(all[:n], int64(n)))
		indexes = append(indexes, x)
	}
	indexes[0].drop()
	for i, want := range [][]indexEntry{nil, all, nil} {
		if got, err := indexes[i].find(keys); err != nil || !slices.Equal(got, want) {
			t.Errorf("index %d has %d entries, want %d: %v", i, len(got), len(want), err)
		}
	}
}

// All indexes share one budget, and the disk's other users come first.
func TestIndexesStayWithinTheBudget(t *testing.T) {
	room := true
	s := open(t, Config{DiskBytes: 100 * KeyBytes, Room: func(int64) bool { return room }})
	all, keys := entries(60)
	first, err := s.newIndex(60)
	must(t, err)
	second, err := s.newIndex(60)
	must(t, err)
	must(t, first.put(all, 60))
	if err := second.put(all, 60); !errors.Is(err, errBudgetExceeded) {
		t.Errorf("120 keys fit into the room for 100: %v", err)
	}
	if second.drop(); s.Bytes() != 60*KeyBytes {
		t.Errorf("%d bytes are in use", s.Bytes())
	}
	room = false
	if _, err := s.newIndex(1); !errors.Is(err, errBudgetExceeded) || !errors.Is(first.put(all, 0), errBudgetExceeded) {
		t.Errorf("a full disk takes more keys: %v", err)
	}
	// An index from before Free must not read the new database, in which its keys are missing.
	must(t, s.Free())
	room = true
	_, err = s.newIndex(100)
	must(t, err)
	if _, err := first.find(keys); !errors.Is(err, errBudgetExceeded) {
		t.Errorf("a freed index answers: %v", err)
	}
	if first.drop(); s.Bytes() != 0 {
		t.Errorf("%d bytes are in use", s.Bytes())
	}
}

// One topic cannot keep the whole budget: its index gives way to a much smaller one.
func TestLargestIndexGivesWay(t *testing.T) {
	s := open(t, Config{DiskBytes: 100 * KeyBytes})
	all, keys := entries(100)
	build := func(n int) *index {
		x, err := s.newIndex(int64(n))
		must(t, err)
		must(t, x.put(all[:n], int64(n)))
		return x
	}
	medium, large := build(30), build(70)
	small := build(10)
	if _, err := large.find(keys); !errors.Is(err, errBudgetExceeded) || !errors.Is(large.put(all[:1], 1), errBudgetExceeded) {
		t.Errorf("an evicted index answers: %v", err)
	}
	for x, want := range map[*index][]indexEntry{medium: all[:30], small: all[:10]} {
		if got, err := x.find(keys); err != nil || !slices.Equal(got, want) {
			t.Errorf("an index has %d entries, want %d: %v", len(got), len(want), err)
		}
	}
	if large.drop(); s.Bytes() != 40*KeyBytes {
		t.Errorf("%d bytes are in use", s.Bytes())
	}
	if _, err := s.newIndex(70); !errors.Is(err, errBudgetExceeded) {
		t.Errorf("the large index takes the room back: %v", err)
	}
}

// An index is evicted while it is read. The read may have missed keys, which would double their
// rows, so it must fail.
func TestEvictionFailsTheReadThatIsUnderWay(t *testing.T) {
	s := open(t, Config{DiskBytes: 100 * KeyBytes})
	all, _ := entries(100)
	large, err := s.newIndex(100)
	must(t, err)
	must(t, large.put(all, 100))
	small, err := s.newIndex(1)
	must(t, err)
	if err := large.use(func() error { return small.put(all[:1], 1) }); !errors.Is(err, errBudgetExceeded) {
		t.Errorf("the read returns %v", err)
	}
}

func TestMemoryForgetsTheLeastRecentlyUsed(t *testing.T) {
	var m lruCache
	m.init(3 * (1000 + 1 + itemBytes))
	for _, key := range []string{"a", "b", "c", "d"} {
		m.put(key, key, 1000)
		m.get("a")
	}
	m.put("e", "e", 3000)
	for key, want := range map[string]any{"a": "a", "b": nil, "c": "c", "d": "d", "e": nil} {
		if got := m.get(key); got != want {
			t.Errorf("%s is %v", key, got)
		}
	}
}

// Resize evicts while I/O holds the store's lock. Indexes still work, also in a new database.
func TestIndexesWorkWithShrunkCaches(t *testing.T) {
	const full = 8 << 20
	s := open(t, Config{DiskBytes: 1 << 30, MemoryBytes: full})
	all, keys := entries(1000)
	for range 2 {
		s.Resize(full)
		x, err := s.newIndex(0)
		must(t, err)
		must(t, x.put(all, int64(len(all))))
		must(t, s.db.Flush())
		for _, key := range []string{"a", "b", "c"} {
			s.cache.put(key, key, full/20)
		}
		s.mu.Lock()
		s.Resize(full / 8)
		s.mu.Unlock()
		if held := s.cache.items.Bytes(); held > full/16 || s.cache.get("c") == nil {
			t.Errorf("the cache has %d bytes, want only the newest value", held)
		}
		if got, err := x.find(keys); err != nil || !slices.Equal(got, all) {
			t.Errorf("the index has %d entries, want %d: %v", len(got), len(all), err)
		}
		must(t, s.Free())
	}
}

// A key has n updates with placeholders. The last one is repeated n times, each time in another
// partition. So n rows have n sources each.
func TestRepeatedEventsShortenTheRound(t *testing.T) {
	for n, fits := range map[int64]bool{100: true, 1000: false} {
		var h keyHistory
		for i := range 2*n - 1 {
			e := event{position: min(i+1, n), carries: true}
			e.row.Offset, e.row.Partition = i, int32(max(i+1-n, 0))
			h.events = append(h.events, e)
		}
		if rows, ok := h.carries(); ok != fits || ok && int64(len(rows)) != n {
			t.Errorf("%d updates: got %d rows, %t", n, len(rows), ok)
		}
	}
}

func TestDroppedIndexLeavesFilesToFree(t *testing.T) {
	s := open(t, Config{DiskBytes: 100 * KeyBytes})
	x, err := s.newIndex(1)
	must(t, err)
	if x.drop(); !s.HasFiles() {
		t.Error("no files before Free")
	}
	if must(t, s.Free()); s.HasFiles() {
		t.Error("files after Free")
	}
}

func TestFormerFilesHaveBareEntries(t *testing.T) {
	b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, "a", ice.ParquetFile, nil, nil, nil, 1, 9)
	must(t, err)
	table, p := &Table{shared: open(t, Config{MemoryBytes: 1 << 20})}, &Plan{awaited: []RowID{{}}}
	table.shared.cache.put("locator a", locator{}.add(0, RowID{}), blockBytes)
	_, err = table.InRound(t.Context(), nil, scan.NewPart(b.KeyMetadata([]byte("large")).ReferencedDataFile("large").Build()), p)
	must(t, err)
	if f := p.former[0]; f.FilePath() != "a" || f.KeyMetadata() != nil || f.ReferencedDataFile() != nil {
		t.Errorf("the plan keeps %+v", f.DataFile)
	}
}
