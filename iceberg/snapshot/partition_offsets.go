package snapshot

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"

	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// PartitionOffsets has an offset for each of some partitions, such as the first one from which a
// table may differ from the log.
type PartitionOffsets map[int32]record.Offset

// Add sets a partition's offset, unless it has a lower one.
func (d PartitionOffsets) Add(p int32, at record.Offset) {
	if old, ok := d[p]; !ok || at < old {
		d[p] = at
	}
}

// Exceeds reports whether d has a partition that old lacks, or a lower offset.
func (d PartitionOffsets) Exceeds(old PartitionOffsets) bool {
	for p, at := range d {
		if before, ok := old[p]; !ok || at < before {
			return true
		}
	}
	return false
}

// String returns the text for a table property, such as "0:3 12:40".
func (d PartitionOffsets) String() string {
	var words []string
	for _, p := range slices.Sorted(maps.Keys(d)) {
		words = append(words, fmt.Sprintf("%d:%d", p, d[p]))
	}
	return strings.Join(words, " ")
}

// ParsePartitionOffsets reverses String.
func ParsePartitionOffsets(text string) (PartitionOffsets, error) {
	d := PartitionOffsets{}
	for _, word := range strings.Fields(text) {
		var p int32
		var at record.Offset
		if _, err := fmt.Sscanf(word, "%d:%d", &p, &at); err != nil || at < 0 {
			return nil, fmt.Errorf("%.80q, which is not partition:offset", word)
		}
		d.Add(p, at)
	}
	return d, nil
}

// divergedNamedMax bounds the partitions that an error names.
const divergedNamedMax = 8

// Describe names the partitions and their offsets for an operator.
func (d PartitionOffsets) Describe() string {
	var parts []string
	for _, p := range slices.Sorted(maps.Keys(d)) {
		if len(parts) == divergedNamedMax {
			parts = append(parts, fmt.Sprintf("and %d more (see the table property %s)", len(d)-len(parts), PropertyDiverged))
			break
		}
		parts = append(parts, fmt.Sprintf("partition %d from offset %d", p, d[p]))
	}
	return strings.Join(parts, ", ")
}

// OffsetsProperty parses a property that has an offset for each of some partitions.
func (t *Table) OffsetsProperty(key string) (PartitionOffsets, error) {
	if t.Meta == nil {
		return PartitionOffsets{}, nil
	}
	d, err := ParsePartitionOffsets(t.Meta.Properties()[key])
	if err != nil {
		return nil, t.Stopped(fmt.Sprintf("its property %s has %v; correct or remove the property", key, err))
	}
	return d, nil
}

// Divergence parses the table's PropertyDiverged.
func (t *Table) Divergence() (PartitionOffsets, error) { return t.OffsetsProperty(PropertyDiverged) }

// RowSpans has sorted offsets by partition, such as those of aborted transactions.
type RowSpans map[int32][]translate.Span

// Has reports whether a span includes the offset.
func (a RowSpans) Has(partition int32, offset record.Offset) bool {
	spans := a[partition]
	i := sort.Search(len(spans), func(i int) bool { return spans[i].To > offset })
	return i < len(spans) && spans[i].From <= offset
}

// Add adds the parts of spans that are below end. They may overlap those that a has.
func (a RowSpans) Add(partition int32, spans []translate.Span, end record.Offset) {
	all := slices.Concat(a[partition], spans)
	slices.SortFunc(all, func(x, y translate.Span) int { return cmp.Compare(x.From, y.From) })
	var joined []translate.Span
	for _, s := range all {
		s.To = min(s.To, end)
		if n := len(joined); n > 0 && s.From <= joined[n-1].To {
			joined[n-1].To = max(joined[n-1].To, s.To)
		} else if s.From < s.To {
			joined = append(joined, s)
		}
	}
	if len(joined) > 0 {
		a[partition] = joined
	}
}
