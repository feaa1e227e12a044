package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// lossMeter compares the acks that a producer got with the objects that the store accepted. It
// asks no broker. A cell checks it against a real restore at its end.
type lossMeter struct {
	bucketDir string
	// hasMetadata is true once the bucket has metadata of the cluster.
	hasMetadata atomic.Bool

	mu sync.Mutex
	// acks has, by partition, the acks of records that the bucket lacks, oldest first.
	acks [][]ack
	// ends has the exclusive end of each partition in the bucket.
	ends []record.Offset
	// counted is the last tail object before the first gap in each series. early are those after it.
	counted map[manifest.Series]uint64
	early   map[tailName][]manifest.Extent
	// lastTail is when the store accepted the last tail object.
	lastTail time.Time
	failed   error
}

type ack struct {
	offset record.Offset
	at     time.Time
}

type tailName struct {
	series manifest.Series
	number uint64
}

func newLossMeter(bucketDir string, partitions int) *lossMeter {
	return &lossMeter{bucketDir: bucketDir, acks: make([][]ack, partitions), ends: make([]record.Offset, partitions),
		counted: map[manifest.Series]uint64{}, early: map[tailName][]manifest.Extent{}}
}

func (m *lossMeter) acked(partition int32, offset int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.acks[partition] = append(m.acks[partition], ack{record.Offset(offset), time.Now()})
}

// stored reads a new object from the store's directory if it is a tail object or a manifest.
func (m *lossMeter) stored(key string) {
	if strings.Contains(key, "/meta/") {
		m.hasMetadata.Store(true)
	}
	isTail, isManifest := strings.Contains(key, "/tail/"), strings.Contains(key, "/manifest/")
	if _, err := strconv.ParseUint(path.Base(key), 10, 64); err != nil || isTail == isManifest {
		return
	}
	body, err := os.ReadFile(filepath.Join(m.bucketDir, key))
	m.mu.Lock()
	defer m.mu.Unlock()
	if isTail {
		err = errors.Join(err, m.addTail(body))
	} else {
		err = errors.Join(err, m.addManifest(body))
	}
	m.failed = cmp.Or(m.failed, err)
}

func (m *lossMeter) addTail(body []byte) error {
	tail, err := manifest.DecodeTail(body)
	if err != nil {
		return err
	}
	m.lastTail, m.early[tailName{tail.Series, tail.Number}] = time.Now(), tail.Extents
	// An object counts only when all objects before it are there.
	for range len(m.early) {
		next := tailName{tail.Series, m.counted[tail.Series] + 1}
		extents, ok := m.early[next]
		if !ok {
			break
		}
		delete(m.early, next)
		m.counted[next.series]++
		for _, x := range extents {
			if p := x.Partition.Partition; x.Topic == shapeTopic && x.Base <= max(m.ends[p], x.LogStart) {
				m.ends[p] = max(m.ends[p], x.Next)
			}
		}
	}
	return nil
}

func (m *lossMeter) addManifest(body []byte) error {
	stored, err := manifest.Decode(body)
	if err == nil && stored.Topic == shapeTopic {
		p := stored.Partition.Partition
		m.ends[p] = max(m.ends[p], stored.End)
	}
	return err
}

// sample returns the age of the oldest ack that the bucket lacks, and that of the last tail object.
func (m *lossMeter) sample(now time.Time) (loss, pause time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, acks := range m.acks {
		stored, _ := slices.BinarySearchFunc(acks, m.ends[p], func(a ack, end record.Offset) int { return cmp.Compare(a.offset, end) })
		if m.acks[p] = acks[stored:]; stored < len(acks) {
			loss = max(loss, now.Sub(acks[stored].at))
		}
	}
	return loss, now.Sub(m.lastTail)
}

// restored sets the ends to those of a restored cluster. It fails if that lacks a record that this
// meter has counted as stored.
func (m *lossMeter) restored(end func(partition int32) record.Offset) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, counted := range m.ends {
		if m.ends[p] = end(int32(p)); m.ends[p] < counted {
			return fmt.Errorf("partition %d was restored up to offset %d, but the bucket had it up to %d", p, m.ends[p], counted)
		}
	}
	return m.failed
}
