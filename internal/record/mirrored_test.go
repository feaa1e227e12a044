package record

import "testing"

// Tables and repairs must notice a local compaction, also of a batch that came with gaps.
func TestOnlyLocalGapsCountAsCompacted(t *testing.T) {
	var builder Builder
	for range 3 {
		builder.Add(1, nil, nil)
	}
	without := func(b Batch, o Offset) Batch {
		out, _ := b.Retain(new(Reader), func(one *Record) bool { return one.Offset != o })
		return out
	}
	whole, _ := builder.Build(0)
	sparse, hole := without(whole, 1).Mirrored(), NewMirroredHole(0, 5, -1, 1)
	if whole.Compacted() || sparse.Compacted() || hole.Compacted() {
		t.Error("gaps of the source count")
	}
	if !without(sparse, 2).Compacted() || !without(whole.Mirrored(), 2).Compacted() || !hole.HoleFrom(0).Compacted() {
		t.Error("local gaps do not count")
	}
}
