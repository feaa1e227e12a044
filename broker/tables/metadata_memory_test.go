package tables

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/internal/limit/fair"
	"tidewater/internal/objstore"
)

// Tables that engines have given large metadata cannot take all memory of the broker that writes
// them, nor keep other tables from being written.
func TestLargeMetadataLeaveRoomForOtherTables(t *testing.T) {
	const limit, own, large, many = 1 << 20, 8 << 10, 200 << 10, 20
	real, err := server.New(server.Config{Store: objstore.NewMem(time.Now), Root: "s3://lake"})
	if err != nil {
		t.Fatal(err)
	}
	ns := catalog.Namespace{"topics"}
	if err := real.EnsureNamespace(t.Context(), ns, nil); err != nil {
		t.Fatal(err)
	}
	create := func(name string, bytes int) catalog.Ident {
		ident := catalog.Ident{Namespace: ns, Name: name}
		columns := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "a", Type: iceberg.PrimitiveTypes.Int64})
		if _, err := real.CreateTable(t.Context(), catalog.CreateRequest{Ident: ident, Schema: columns,
			Properties: map[string]string{"comment": strings.Repeat("x", bytes)}}); err != nil {
			t.Fatal(err)
		}
		return ident
	}
	memory := fair.New(fair.Config{Max: limit, Own: own})
	limits := newMetadataLimits(nil)
	limits.all = memory
	var loaded []*limitedCatalog
	refused := 0
	for i := range many {
		ident := create("large"+strings.Repeat("x", i), large)
		l := limitCatalog(real, limits, ident.Name, "")
		loaded = append(loaded, l)
		for range 2 { // the second time, nothing more is taken
			if _, err := l.LoadTable(t.Context(), ident); errors.Is(err, catalog.ErrUnavailable) {
				refused++
			} else if err != nil {
				t.Fatal(err)
			}
		}
	}
	if used := memory.Used(); used > limit+large+own*many || refused == 0 {
		t.Errorf("the tables take %d bytes, %d loads were refused", used, refused)
	}
	small := create("small", 10)
	l := limitCatalog(real, limits, "small", "")
	if _, err := l.LoadTable(t.Context(), small); err != nil {
		t.Errorf("an ordinary table: %v", err)
	}
	// A small table of another owner takes the name of a large one, which the committer keeps.
	full, first := memory.Used(), catalog.Ident{Namespace: ns, Name: "large"}
	if err := loaded[0].RenameTable(t.Context(), first, catalog.Ident{Namespace: ns, Name: "aside"}, uuid.Nil); err != nil {
		t.Fatal(err)
	}
	if _, err := loaded[0].LoadTable(t.Context(), create(first.Name, 10)); err != nil || memory.Used() != full {
		t.Errorf("the tables take %d bytes after a replacement, and took %d before: %v", memory.Used(), full, err)
	}
	// A table that the committer renames counts once.
	before, renamed := memory.Used(), catalog.Ident{Namespace: ns, Name: "renamed"}
	if err := l.RenameTable(t.Context(), small, renamed, uuid.Nil); err != nil {
		t.Fatal(err)
	}
	if _, err := l.LoadTable(t.Context(), renamed); err != nil || memory.Used() != before {
		t.Errorf("the tables take %d bytes after a rename, and took %d before: %v", memory.Used(), before, err)
	}
	for _, l := range append(loaded, l) {
		l.release()
	}
	if used := memory.Used() + limits.medium.Used() + limits.usual.Used(); used != 0 {
		t.Errorf("%d bytes are still counted", used)
	}
}

func TestManyMediumTablesShareALimit(t *testing.T) {
	limits, ident := newMetadataLimits(nil), catalog.Ident{Name: "t"}
	for i := range 500 {
		_ = limitCatalog(nil, limits, strings.Repeat("x", i+1), "").hold(ident, metadataOwnBytes) // most are refused
	}
	if err := limitCatalog(nil, limits, "usual", "").hold(ident, metadataUsualBytes); err != nil || limits.all.Used() > 2*metadataBytesMax {
		t.Errorf("the tables take %d bytes, and a usual one gets %v", limits.all.Used(), err)
	}
}

func TestExhaustedMemoryStopsOnlyTheGrowthOfLargeMetadata(t *testing.T) {
	limits, ident, exhausted := newMetadataLimits(nil), catalog.Ident{Name: "t"}, false
	limits.exhausted = func() bool { return exhausted }
	large := limitCatalog(nil, limits, "large", "eve")
	if err := large.hold(ident, metadataExhaustedBytes); err != nil {
		t.Fatal(err)
	}
	exhausted = true
	if err := large.hold(ident, metadataExhaustedBytes+metadataUsualBytes+1); !errors.Is(err, catalog.ErrUnavailable) {
		t.Errorf("the growth of a large table gets %v", err)
	}
	if err := errors.Join(large.hold(ident, metadataExhaustedBytes+1000),
		limitCatalog(nil, limits, "usual", "eve").hold(ident, metadataUsualBytes),
		limitCatalog(nil, limits, "other", "bob").hold(ident, metadataOwnBytes)); err != nil {
		t.Errorf("a commit of the large table, a usual one, and another user's get %v", err)
	}
}

func TestManyUsualTablesShareALimit(t *testing.T) {
	limits, ident := newMetadataLimits(nil), catalog.Ident{Name: "t"}
	for i := range 2000 {
		_ = limitCatalog(nil, limits, strings.Repeat("x", i+1), "").hold(ident, metadataUsualBytes) // most are refused
	}
	if err := limitCatalog(nil, limits, "small", "").hold(ident, metadataFreeBytes); err != nil || limits.all.Used() > 2*metadataBytesMax {
		t.Errorf("the tables take %d bytes, and a small one gets %v", limits.all.Used(), err)
	}
}

func TestRefusedTablesLoadOneAtATime(t *testing.T) {
	limits, ident := newMetadataLimits(nil), catalog.Ident{Name: "t"}
	l := limitCatalog(nil, limits, "refused", "") // a load would panic
	if limitCatalog(nil, limits, "first", "").hold(ident, metadataBytesMax) != nil || l.hold(ident, metadataBytesMax) == nil || !limits.recheck.TryAcquire(1) {
		t.Fatal("want room for exactly one table, and a free turn")
	}
	if _, err := l.LoadTable(t.Context(), ident); !errors.Is(err, catalog.ErrUnavailable) {
		t.Errorf("a load during that of another refused table: %v", err)
	}
}

// One user fills each limit with tables. A table of another user can still grow.
func TestOneCreatorLeavesMetadataToOthers(t *testing.T) {
	for _, bytes := range []int64{metadataUsualBytes, metadataOwnBytes, 4 * metadataOwnBytes} {
		limits, ident := newMetadataLimits(nil), catalog.Ident{Name: "t"}
		other := limitCatalog(nil, limits, "other", "User:bob")
		before := other.hold(ident, bytes/2)
		for i := range 2000 {
			_ = limitCatalog(nil, limits, strings.Repeat("x", i+1), "User:eve").hold(ident, bytes) // most are refused
		}
		if after := other.hold(ident, bytes); before != nil || after != nil {
			t.Errorf("%d bytes: %v, then %v", bytes, before, after)
		}
	}
}
