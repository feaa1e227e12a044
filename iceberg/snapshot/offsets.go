package snapshot

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/record"
)

const offsetsVersion = "v1"

// Owner is the log a table is made from.
type Owner struct {
	Topic       record.TopicID
	Incarnation uint64
}

func (o Owner) String() string { return fmt.Sprintf("%s@%d", o.Topic, o.Incarnation) }

// Mark is how far one partition is in the table.
type Mark struct {
	// Start is the first offset that was looked at, End the first that was not.
	Start, End record.Offset
	// Epoch is the leader epoch of the batch before End, -1 for unknown.
	Epoch record.LeaderEpoch
}

// BackTo returns the mark with an earlier end.
func (m Mark) BackTo(end record.Offset) Mark {
	return Mark{Start: min(m.Start, end), End: end, Epoch: -1}
}

// Offsets is what a table says of itself: how far it is, in which log. Seq
// grows by one with each snapshot of ours that adds rows or moves offsets.
type Offsets struct {
	Seq   uint64
	Owner Owner
	Marks map[int32]Mark
}

// Loaded reports whether the offsets were read from a table. The zero value was not.
func (o Offsets) Loaded() bool { return o.Owner != Owner{} }

// Below returns a copy in which no partition passes its offset in ends. cut has the partitions that
// have moved back, with their new ends.
func (o Offsets) Below(ends PartitionOffsets) (_ Offsets, cut PartitionOffsets) {
	o, cut = o.Clone(), PartitionOffsets{}
	for p, end := range ends {
		if m := o.Marks[p]; m.End > end {
			o.Marks[p], cut[p] = m.BackTo(end), end
		}
	}
	return o, cut
}

// Clone returns a copy that shares no memory.
func (o Offsets) Clone() Offsets {
	return Offsets{Seq: o.Seq, Owner: o.Owner, Marks: maps.Clone(o.Marks)}
}

// String returns the property's text:
//
//	v1 <seq> <topic>@<incarnation> [<partition>:<start>-<end>@<epoch> …]
func (o Offsets) String() string {
	var s strings.Builder
	fmt.Fprintf(&s, "%s %d %s", offsetsVersion, o.Seq, o.Owner)
	for _, p := range slices.Sorted(maps.Keys(o.Marks)) {
		m := o.Marks[p]
		fmt.Fprintf(&s, " %d:%d-%d@%d", p, m.Start, m.End, m.Epoch)
	}
	return s.String()
}

// Hash names the property's text in a snapshot's summary.
func (o Offsets) Hash() string {
	sum := sha256.Sum256([]byte(o.String()))
	return hex.EncodeToString(sum[:8])
}

// ParseOffsets reads what String returns; an unknown version is an error.
func ParseOffsets(s string) (Offsets, error) {
	words := strings.Fields(s)
	if len(words) == 0 || words[0] != offsetsVersion {
		return Offsets{}, fmt.Errorf("parse offsets: version %.80q is not known here (%s is)", strings.Join(words[:min(1, len(words))], ""), offsetsVersion)
	}
	if len(words) < 3 {
		return Offsets{}, errors.New("parse offsets: cut short")
	}
	o := Offsets{Marks: map[int32]Mark{}}
	var err error
	if o.Seq, err = strconv.ParseUint(words[1], 10, 64); err != nil {
		return Offsets{}, fmt.Errorf("parse offsets: sequence number: %w", err)
	}
	if o.Owner, err = parseOwner(words[2]); err != nil {
		return Offsets{}, fmt.Errorf("parse offsets: %w", err)
	}
	for _, w := range words[3:] {
		p, m, err := parseMark(w)
		if err != nil {
			return Offsets{}, fmt.Errorf("parse offsets: %w", err)
		}
		o.Marks[p] = m
	}
	return o, nil
}

func parseOwner(s string) (Owner, error) {
	topic, incarnation, _ := strings.Cut(s, "@")
	id, err := record.ParseTopicID(topic)
	if err != nil {
		return Owner{}, err
	}
	n, err := strconv.ParseUint(incarnation, 10, 64)
	if err != nil {
		return Owner{}, fmt.Errorf("incarnation of %.80q: %w", s, err)
	}
	return Owner{Topic: id, Incarnation: n}, nil
}

func parseMark(s string) (int32, Mark, error) {
	head, epoch, ok1 := strings.Cut(s, "@")
	part, span, ok2 := strings.Cut(head, ":")
	start, end, ok3 := strings.Cut(span, "-")
	p, err1 := strconv.ParseInt(part, 10, 32)
	a, err2 := strconv.ParseInt(start, 10, 64)
	b, err3 := strconv.ParseInt(end, 10, 64)
	e, err4 := strconv.ParseInt(epoch, 10, 32)
	if err := errors.Join(err1, err2, err3, err4); err != nil || !ok1 || !ok2 || !ok3 || a < 0 || b < a || p < 0 {
		return 0, Mark{}, fmt.Errorf("partition %.80q is not partition:start-end@epoch", s)
	}
	return int32(p), Mark{Start: record.Offset(a), End: record.Offset(b), Epoch: record.LeaderEpoch(e)}, nil
}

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

// ListedOffsets reads the offsets in a snapshot's manifest list. Users can write such lists, so the
// caller has to compare the hash.
func (t *Table) ListedOffsets(ctx context.Context, s *icetable.Snapshot) (_ Offsets, found bool, _ error) {
	key, err := t.Config.FS.Key(s.ManifestList)
	if err != nil {
		return Offsets{}, false, err
	}
	start, err := t.Config.FS.Store.Get(ctx, key, 0, listedBytesMax+1024)
	if err != nil {
		return Offsets{}, false, fmt.Errorf("read manifest list %.1024s: %w", s.ManifestList, err)
	}
	offsets, found := listedOffsets(start)
	return offsets, found, nil
}
