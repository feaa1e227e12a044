package commit

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
)

// Rows do not say how far a table was in an earlier snapshot: an engine may have deleted the newest
// ones, and translating those again would bring them back. So each snapshot of ours keeps its
// offsets. They are in the header of its manifest list, which is written once. In the summary,
// every commit would write them again for all snapshots.

const (
	avroMagic = "Obj\x01"
	// listedBytesMax bounds the offsets in a manifest list. That is enough for 6,000 partitions.
	listedBytesMax = 256 << 10
)

// withOffsets returns a manifest list with the offsets as the first entry of its header. The header
// is an Avro map: the number of entries in a block, then each key and value with its length.
func withOffsets(list []byte, offsets Offsets) []byte {
	text := offsets.String()
	entries, n := binary.Varint(list[len(avroMagic):])
	if len(text) > listedBytesMax {
		return list
	}
	rest := list[len(avroMagic)+n:]
	if entries < 0 { // the size of the block follows, and is optional
		_, n = binary.Varint(rest)
		entries, rest = -entries, rest[n:]
	}
	out := binary.AppendVarint([]byte(avroMagic), entries+1)
	return append(appendText(appendText(out, PropertyOffsets), text), rest...)
}

func appendText(out []byte, text string) []byte {
	return append(binary.AppendVarint(out, int64(len(text))), text...)
}

// listedOffsets returns the offsets that withOffsets has put at the start of a manifest list.
func listedOffsets(list []byte) (_ Offsets, found bool) {
	list, _ = bytes.CutPrefix(list, []byte(avroMagic))
	_, n := binary.Varint(list)
	list, found = bytes.CutPrefix(list[max(n, 0):], appendText(nil, PropertyOffsets))
	size, n := binary.Varint(list)
	if !found || n <= 0 || size < 0 || size > int64(len(list)-n) {
		return Offsets{}, false
	}
	offsets, err := ParseOffsets(string(list[n : n+int(size)]))
	return offsets, err == nil
}

// offsetsAt returns the offsets that the table had in a snapshot: those of the newest snapshot of
// ours among it and its ancestors. known is false if that has expired, or does not list them.
func offsetsAt(ctx context.Context, t *table, id int64) (_ Offsets, known bool, _ error) {
	s := newestOfOurs(t, id)
	if s == nil {
		return Offsets{}, false, nil
	}
	hash, _ := property(s, SummaryHash)
	offsets, found, err := readListedOffsets(ctx, t.fs, s)
	return offsets, found && offsets.Hash() == hash, err
}

// newestOfOurs returns the newest snapshot of ours among a snapshot and its ancestors, or nil.
func newestOfOurs(t *table, id int64) *icetable.Snapshot {
	for s := range historyFrom(t, t.meta.SnapshotByID(id)) {
		if _, ours := property(s, SummaryHash); ours {
			return s
		}
		// The snapshots in between may have expired (kept.go).
		if ours := t.meta.SnapshotByName(offsetsBranch(s.SnapshotID)); ours != nil {
			return ours
		}
	}
	return nil
}

func readListedOffsets(ctx context.Context, fs tablefs.FS, s *icetable.Snapshot) (_ Offsets, found bool, _ error) {
	key, err := fs.Key(s.ManifestList)
	if err != nil {
		return Offsets{}, false, err
	}
	start, err := fs.Store.Get(ctx, key, 0, listedBytesMax+1024)
	if err != nil {
		return Offsets{}, false, fmt.Errorf("read manifest list %s: %w", s.ManifestList, err)
	}
	offsets, found := listedOffsets(start)
	return offsets, found, nil
}

// endsAt returns the ends of the offsets that the table had in main's snapshot, or nil if they are
// not known.
func endsAt(ctx context.Context, t *table) (map[int32]record.Offset, error) {
	offsets, known, err := offsetsAt(ctx, t, head(t.meta))
	if !known {
		return nil, err
	}
	ends := map[int32]record.Offset{}
	for p, m := range offsets.Marks {
		ends[p] = m.End
	}
	return ends, nil
}

// reached returns, by partition, the first offset that main's snapshot has not passed. It does not
// use the table's property, which a rollback leaves as it is.
func reached(ctx context.Context, t *table) (map[int32]record.Offset, error) {
	ends, err := endsAt(ctx, t)
	if err != nil {
		return nil, err
	}
	if ends == nil {
		ends = map[int32]record.Offset{}
	}
	// An engine may have added rows since, for example from a snapshot that was rolled back.
	last, err := scan.At(t.fs, t.ident, t.meta).MaxOffsets(ctx)
	for p, offset := range last {
		ends[p] = max(ends[p], record.Offset(offset)+1)
	}
	return ends, err
}
