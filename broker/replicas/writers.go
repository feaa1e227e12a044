package replicas

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/loop"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
)

// Topics have no owners, so a partition counts for the users who have written to it lately. A
// broker keeps its counts as long as the partition exists, even without a replica of it.

const (
	// A broker remembers writersMax users of a partition. It halves their bytes when the sum is
	// writersBytesMax.
	writersMax, writersBytesMax = 8, 1 << 30

	// A new writer is saved after writersEvery, and other changes after writersRounds times that.
	writersEvery, writersRounds = time.Second, 30
)

// writerCounts has what users have sent through this broker. It is safe for concurrent use.
type writerCounts struct {
	first   atomic.Pointer[string] // the first login that wrote
	several atomic.Bool            // another login wrote, too

	mu      sync.Mutex
	of      map[record.PartitionID]*recentWriters
	changed bool        // since the last save
	joined  atomic.Bool // a partition has got a further user since then
}

type recentWriters struct {
	users []cluster.Writer
	total int64 // includes forgotten users, and clients without a login
}

// noteUser records that a user writes to the cluster. Links and the broker are no logins.
func (c *writerCounts) noteUser(user string) {
	if c.several.Load() || !strings.HasPrefix(user, "User:") {
		return
	}
	if c.first.Load() == nil {
		first := user // only this copy is on the heap
		c.first.CompareAndSwap(nil, &first)
	}
	if *c.first.Load() != user {
		c.several.Store(true)
	}
}

func (c *writerCounts) add(sent cluster.Writer) {
	c.noteUser(sent.User)
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.of[sent.Partition]
	if w == nil {
		if c.of == nil {
			c.of = map[record.PartitionID]*recentWriters{}
		}
		w = &recentWriters{}
		c.of[sent.Partition] = w
	}
	c.changed = true
	w.total += sent.Bytes
	switch i := slices.IndexFunc(w.users, func(u cluster.Writer) bool { return u.User == sent.User }); {
	case sent.User == "":
	case i >= 0:
		w.users[i].Bytes += sent.Bytes
	case len(w.users) < writersMax:
		w.users = append(w.users, sent)
		c.joined.Store(true)
	default:
		slices.SortFunc(w.users, func(a, b cluster.Writer) int { return cmp.Compare(a.Bytes, b.Bytes) })
		w.users[0] = sent
	}
	if w.total >= writersBytesMax {
		w.total /= 2
		for i := range w.users {
			w.users[i].Bytes /= 2
		}
	}
}

// Writers is cluster.Config.Writers. The user "" has the bytes that count for nobody.
func (ds *Dirs) Writers() []cluster.Writer {
	c := &ds.writers
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]cluster.Writer, 0, len(c.of))
	for id, w := range c.of {
		rest := w.total
		for _, u := range w.users {
			all, rest = append(all, u), rest-u.Bytes
		}
		if rest > 0 {
			all = append(all, cluster.Writer{Partition: id, Bytes: rest})
		}
	}
	return all
}

// bytesByUser divides the size of each replica among its writers, and adds up the shares. The user
// "" gets the bytes of unknown writers.
func bytesByUser(sizes map[record.PartitionID]int64, writers []cluster.Writer) map[string]int64 {
	totals, users := map[record.PartitionID]int64{}, map[string]int64{}
	for _, w := range writers {
		totals[w.Partition] += w.Bytes
	}
	for _, w := range writers {
		if w.Bytes > 0 {
			users[w.User] += int64(math.Round(float64(sizes[w.Partition]) * float64(w.Bytes) / float64(totals[w.Partition])))
		}
	}
	for id, size := range sizes {
		if totals[id] == 0 {
			users[""] += size
		}
	}
	return users
}

// withUnknownWriter is for a partition of this size to which all users write. The counts of a
// broker that is down are missing, and their bytes must not count for the other writers.
func withUnknownWriter(writers []cluster.Writer, id record.PartitionID, size int64) []cluster.Writer {
	unknown := min(size, writersBytesMax) / 2
	for _, w := range writers {
		if w.Partition == id {
			unknown -= w.Bytes
		}
	}
	return append(writers, cluster.Writer{Partition: id, Bytes: max(unknown, 0)})
}

// keepWriters loads the counts, and saves them until ctx ends.
func (ps *Set) keepWriters(ctx context.Context) error {
	if err := ps.dirs.loadWriters(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		ps.cfg.Log.Warn("failed to read who wrote to the partitions; counting again", "file", datadir.WritersFile, "error", err)
	}
	var failures loglimit.RepeatFilter
	save := func() {
		err := ps.dirs.saveWriters(func(id record.PartitionID) bool { return ps.view().PartitionOf(id) != nil })
		if failures.Worth(err, time.Now()) && err != nil {
			ps.cfg.Log.Warn("failed to save who wrote to the partitions; retrying", "file", datadir.WritersFile, "error", err)
		}
	}
	defer save()
	round := 0
	return loop.Every(ctx, writersEvery, func() {
		if round++; ps.dirs.writers.joined.Swap(false) || round%writersRounds == 0 {
			save()
		}
	})
}

func (ds *Dirs) loadWriters() error {
	text, err := os.ReadFile(filepath.Join(ds.all[0].Path, datadir.WritersFile))
	if err != nil {
		return err
	}
	var all []cluster.Writer
	if err := json.Unmarshal(text, &all); err != nil {
		return err
	}
	for _, w := range all {
		ds.writers.add(w)
	}
	return nil
}

// saveWriters forgets deleted partitions, and stores the rest if a login has written.
func (ds *Dirs) saveWriters(exists func(record.PartitionID) bool) error {
	c := &ds.writers
	c.mu.Lock()
	maps.DeleteFunc(c.of, func(id record.PartitionID, _ *recentWriters) bool { return !exists(id) })
	due := c.changed && c.first.Load() != nil
	c.changed = false
	c.mu.Unlock()
	if !due {
		return nil
	}
	text, err := json.Marshal(ds.Writers())
	if err == nil {
		err = datadir.WriteFile(filepath.Join(ds.all[0].Path, datadir.WritersFile), text)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changed = c.changed || err != nil
	return err
}
