package group

import (
	"errors"
	"maps"
	"slices"
)

// One user's offsets can exceed a message between brokers. So brokers send offsets in pages.

const (
	// pageBytes is about the largest size of a page as JSON.
	pageBytes = 8 << 20
	// JSON takes up to escapeBytes for one byte of a string, and fieldsBytes for the rest of an offset.
	escapeBytes, fieldsBytes = 6, 256
)

// Cursor is where a page of offsets begins. The zero value is before all offsets.
type Cursor struct {
	// Group is no string, because JSON would change an id that is not UTF-8.
	Group     []byte `json:"group,omitempty"`
	Topic     string `json:"topic,omitempty"`
	Partition int32  `json:"partition,omitempty"`
}

type pageItem interface {
	describe() (at topicPartition, metadata string)
}

func (c Commit) describe() (topicPartition, string) {
	return topicPartition{c.Topic, c.Partition}, c.Metadata
}

func (o PartitionOffset) describe() (topicPartition, string) {
	return topicPartition{partition: o.Partition}, o.Metadata
}

// Page returns the page that begins at from, and the start of the next one, or nil. The offsets of
// each group must be sorted by topic and partition. A nil from, as older builds send, returns all.
func Page[T pageItem](all map[string][]T, from *Cursor) (page map[string][]T, next *Cursor) {
	if from == nil {
		return all, nil
	}
	page, size, ids := map[string][]T{}, 0, slices.Sorted(maps.Keys(all))
	first, _ := slices.BinarySearch(ids, string(from.Group))
	for _, id := range ids[first:] {
		size += escapeBytes * len(id)
		for _, o := range all[id] {
			at, metadata := o.describe()
			if id == string(from.Group) && at.compare(topicPartition{from.Topic, from.Partition}) < 0 {
				continue
			}
			if size += fieldsBytes + len(at.topic) + escapeBytes*len(metadata); size > pageBytes && len(page) > 0 {
				return page, &Cursor{[]byte(id), at.topic, at.partition}
			}
			page[id] = append(page[id], o)
		}
	}
	return page, nil
}

// ErrTooManyOffsets means that the offsets of a topic exceed what their reader can keep in memory.
var ErrTooManyOffsets = errors.New("the offsets are too large")

// JSONBytes returns an upper bound for the size of a group's offsets as JSON.
func JSONBytes(id string, offsets []PartitionOffset) int {
	const offsetBytes = len(`{"partition":1000000,"offset":9223372036854775807,"metadata":""},`)
	size := escapeBytes * len(id)
	for _, o := range offsets {
		size += offsetBytes + escapeBytes*len(o.Metadata)
	}
	return size
}

// JoinPages adds all pages to found. It ends at the first error of ask.
func JoinPages[T any](found map[string][]T, ask func(from *Cursor) (page map[string][]T, next *Cursor, _ error)) error {
	for from := new(Cursor); from != nil; {
		page, next, err := ask(from)
		if err != nil {
			return err
		}
		for id, offsets := range page {
			found[id] = append(found[id], offsets...)
		}
		from = next
	}
	return nil
}
