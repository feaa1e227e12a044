// Package lossmeter measures what a restore would lose, for benchmarks and the soak. It starts
// no goroutine.
package lossmeter

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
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

// Meter compares the acks that a producer got with the objects that the store accepted. It
// asks no broker. Restored checks it against a real restore.
type Meter struct {
	bucketDir string
	// hasMetadata is true once the bucket has metadata of the cluster.
	hasMetadata atomic.Bool
	// polled is the last tail object that Poll has read in each folder.
	polled map[string]uint64

	mu sync.Mutex
	// acks has, by partition, the acks of records that the bucket lacks, oldest first.
	acks map[partition][]ack
	// ends has the exclusive end of each partition in the bucket.
	ends map[partition]record.Offset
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

type partition struct {
	topic  string
	number int32
}

// New returns a meter for the bucket in a directory of the development store.
func New(bucketDir string) *Meter {
	return &Meter{bucketDir: bucketDir, acks: map[partition][]ack{}, ends: map[partition]record.Offset{},
		counted: map[manifest.Series]uint64{}, early: map[tailName][]manifest.Extent{}, polled: map[string]uint64{}}
}

// Acked notes an ack that has just arrived.
func (m *Meter) Acked(topic string, number int32, offset int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := partition{topic, number}
	m.acks[p] = append(m.acks[p], ack{record.Offset(offset), time.Now()})
}

// HasMetadata reports whether Stored has seen metadata of the cluster.
func (m *Meter) HasMetadata() bool { return m.hasMetadata.Load() }

// Poll reads the new tail objects, for a caller that does not see the store's requests. One
// goroutine must call it from the cluster's start on, before brokers delete these objects.
// It returns the first error in reading one.
func (m *Meter) Poll() error {
	bucket := os.DirFS(m.bucketDir)
	series, _ := fs.Glob(bucket, "*/*/0*/tail/*") // the pattern is valid
	for _, dir := range series {
		for ; ; m.polled[dir]++ {
			key := fmt.Sprintf("%s/%016d", dir, m.polled[dir]+1)
			if _, err := fs.Stat(bucket, key); err != nil {
				break
			}
			m.Stored(key)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failed
}

// Stored reads a new object from the store's directory if it is a tail object or a manifest.
func (m *Meter) Stored(key string) {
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

func (m *Meter) addTail(body []byte) error {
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
			p := partition{x.Topic, x.Partition.Partition}
			if m.ends[p] = max(m.ends[p], x.Archived); x.Base <= max(m.ends[p], x.LogStart) {
				m.ends[p] = max(m.ends[p], x.Next)
			}
		}
	}
	return nil
}

func (m *Meter) addManifest(body []byte) error {
	stored, err := manifest.Decode(body)
	if err == nil {
		p := partition{stored.Topic, stored.Partition.Partition}
		m.ends[p] = max(m.ends[p], stored.End)
	}
	return err
}

// Sample returns the age of the oldest ack that the bucket lacks, and that of the last tail object.
func (m *Meter) Sample(now time.Time) (loss, pause time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, acks := range m.acks {
		if m.acks[p] = slices.DeleteFunc(acks, func(a ack) bool { return a.offset < m.ends[p] }); len(m.acks[p]) > 0 {
			loss = max(loss, now.Sub(m.acks[p][0].at))
		}
	}
	return loss, now.Sub(m.lastTail)
}

// Restored sets the ends to those of a restored cluster. It fails if that lacks a record that this
// meter has counted as stored.
func (m *Meter) Restored(end func(topic string, partition int32) int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.acks {
		counted := m.ends[p]
		if m.ends[p] = record.Offset(end(p.topic, p.number)); m.ends[p] < counted {
			return fmt.Errorf("%s-%d was restored up to offset %d, but the bucket had it up to %d", p.topic, p.number, m.ends[p], counted)
		}
	}
	return m.failed
}
