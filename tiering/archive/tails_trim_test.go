package archive

import (
	"testing"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The trim gives up exactly the objects before the first one with a batch that no segment has. The
// test tries every way in which three partitions can begin in four objects and be archived.
func TestTrimKeepsEveryTailObjectThatIsNeeded(t *testing.T) {
	const partitions, objects = 3, 4
	const ways = objects * (objects + 1)
	for c := range ways * ways * ways {
		// Partition p has offset n in object n, from object first[p] on. Its segments end at archived[p].
		var first, archived [partitions]int
		want := objects
		for p, rest := 0, c; p < partitions; p, rest = p+1, rest/ways {
			first[p], archived[p] = 1+rest%ways%objects, 1+rest%ways/objects
			want = min(want, max(first[p], archived[p])-1)
		}
		trim := newSeriesTrim(nil, manifest.Layout{}, manifest.Series{}, 0)
		for n := 1; n <= objects; n++ {
			var extents []manifest.Extent
			for p := range partitions {
				if n >= first[p] {
					extents = append(extents, manifest.Extent{Partition: record.PartitionID{Partition: int32(p)}, Length: 1, Next: record.Offset(n + 1)})
				}
			}
			trim.add(uint64(n), 1, extents)
		}
		endOf := func(id record.PartitionID) (record.Offset, bool) { return record.Offset(archived[id.Partition]), true }
		for range 2 { // the second run starts from what the first has remembered
			if got, err := trim.covered(t.Context(), endOf, true); got != want || err != nil {
				t.Fatalf("first objects %v, archived ends %v: %d objects are covered, want %d; %v", first, archived, got, want, err)
			}
		}
	}
}
