package group

import (
	"maps"
	"slices"

	"tidewater/internal/record"
)

// fakeTopics are topics with their numbers of partitions. A topic's id begins
// with its name.
type fakeTopics struct {
	partitions map[string]int32
	racks      map[ref][]string
	version    uint64
	asked      int // by ByName
}

func fakeID(name string) (id record.TopicID) {
	copy(id[:], name)
	return id
}

func (f *fakeTopics) set(name string, partitions int32) {
	f.version++
	if f.partitions == nil {
		f.partitions = map[string]int32{}
	}
	if f.partitions[name] = partitions; partitions == 0 {
		delete(f.partitions, name)
	}
}

func (f *fakeTopics) ByName(name string) (record.TopicID, int32, bool) {
	f.asked++
	n, ok := f.partitions[name]
	return fakeID(name), n, ok
}

func (f *fakeTopics) ByID(id record.TopicID) (string, int32, bool) {
	for name, n := range f.partitions {
		if fakeID(name) == id {
			return name, n, true
		}
	}
	return "", 0, false
}

func (f *fakeTopics) Names() []string { return slices.Sorted(maps.Keys(f.partitions)) }

func (f *fakeTopics) Racks(id record.TopicID, partition int32) []string {
	return f.racks[ref{id, partition}]
}

func (f *fakeTopics) Version() uint64 { return f.version }
