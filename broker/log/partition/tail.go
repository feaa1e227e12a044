package partition

import (
	"slices"
	"sort"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// tail has the newest entries of the log in memory. They have consecutive Indexes, and each has the
// offsets of its records. This is the only place where an Index is converted to an Offset.
//
//	| written: in segments, kept as a cache | pending: in no segment yet |
//	^ first                                 ^ written
//
// Readers share the data of the entries, so nothing may write to it.
type tail struct {
	entries []tailEntry
	written int // how many entries at the front are in segments
	// forgotten is how many entries were removed from the front since forget last copied the rest.
	forgotten int
	// cachedBytes and pendingBytes are the sizes of the two parts.
	cachedBytes, pendingBytes int64
}

type tailEntry struct {
	multiraft.Entry
	base, next record.Offset // equal if the entry has no records
	atMs       int64         // when it arrived here
}

// entryBytes is the memory that an entry needs in addition to its data.
const entryBytes = 96

// size is what the entry counts in the budget. An entry without records counts nothing: it may stay
// in the journal until a follower needs it, and would keep its share of the budget until then.
func (e *tailEntry) size() int64 {
	if !isBatch(e.Data) {
		return 0
	}
	return entryBytes + int64(len(e.Data))
}

// Each DeleteRecords can add a command. So commandsDue entries are a reason to write segments, even
// without records. More than commandsFree in one write count for the cache.
const commandsDue, commandsFree = 64, 2

// commandBytes returns what the commands among entries count for the cache.
func commandBytes(entries []tailEntry) int64 {
	n := int64(0)
	for i := range entries {
		if isCommand(entries[i].Data) {
			n++
		}
	}
	return max(n-commandsFree, 0) * 2 * entryBytes // with their data
}

// manyCommands reports whether commandsDue entries are pending, and no records.
func (t *tail) manyCommands() bool {
	return t.pendingBytes == 0 && len(t.entries)-t.written >= commandsDue
}

func (t *tail) add(e tailEntry) {
	t.entries = append(t.entries, e)
	t.pendingBytes += e.size()
}

// cutBack removes the entries above last.
func (t *tail) cutBack(last record.Index) {
	n := t.upTo(last)
	for i := n; i < len(t.entries); i++ {
		t.pendingBytes -= t.entries[i].size()
		t.entries[i] = tailEntry{}
	}
	t.entries = t.entries[:n]
}

// upTo returns the number of entries with an Index of at most last.
func (t *tail) upTo(last record.Index) int {
	if len(t.entries) == 0 || last < t.entries[0].Index {
		return 0
	}
	return int(min(last-t.entries[0].Index+1, record.Index(len(t.entries))))
}

// at returns the entry at index, nil if it is not in memory.
func (t *tail) at(index record.Index) *tailEntry {
	n := t.upTo(index)
	if n == 0 || t.entries[n-1].Index != index {
		return nil
	}
	return &t.entries[n-1]
}

// pendingTo returns pending entries with an Index of at most last, in order: about bytesMax bytes,
// but at least one.
func (t *tail) pendingTo(last record.Index, bytesMax int64) []tailEntry {
	end, size := t.written, int64(0)
	for n := t.upTo(last); end < n; end++ {
		if size += t.entries[end].size(); size > bytesMax && end > t.written {
			break
		}
	}
	return t.entries[t.written:max(end, t.written):max(end, t.written)]
}

// setWritten moves the first n pending entries to the cache, since they are in segments now. It
// returns their bytes.
func (t *tail) setWritten(n int) int64 {
	var size int64
	for i := range t.entries[t.written : t.written+n] {
		size += t.entries[t.written+i].size()
	}
	t.written += n
	t.pendingBytes -= size
	t.cachedBytes += size
	return size
}

// forget removes cached entries below next and returns their bytes.
func (t *tail) forget(next record.Offset) int64 {
	n, size := 0, int64(0)
	for n < t.written && t.entries[n].next <= next {
		size += t.entries[n].size()
		n++
	}
	if n == 0 {
		return 0
	}
	if t.forgotten+cap(t.entries) > 4*(len(t.entries)-n) {
		t.entries, t.forgotten = slices.Concat(t.entries[n:]), 0 // frees the room of the removed entries
	} else {
		clear(t.entries[:n])
		t.entries, t.forgotten = t.entries[n:], t.forgotten+n
	}
	t.written -= n
	t.cachedBytes -= size
	return size
}

// start returns the first offset in memory, or logEnd if there is none.
func (t *tail) start(logEnd record.Offset) record.Offset {
	if len(t.entries) == 0 {
		return logEnd
	}
	return t.entries[0].base
}

// collectedMax limits the batches of one collect. The shard's loop waits for the partition's mutex
// several times in each append, and hundreds of readers can be ahead of it.
const collectedMax = 512

// collect returns batches, beginning with the one that contains from. None passes limit. They have
// at most bytesMax bytes; with minOne there is at least one batch, whatever its size. If it
// returns collectedMax batches, more may follow.
func (t *tail) collect(from, limit record.Offset, bytesMax int, minOne bool) [][]byte {
	var out [][]byte
	size := 0
	for i := t.after(from); i < len(t.entries) && t.entries[i].next <= limit && len(out) < collectedMax; i++ {
		e := &t.entries[i]
		if e.base == e.next {
			i = t.after(e.next) - 1 // any number of commands can follow each other
			continue
		}
		if size += len(e.Data); size > bytesMax && !(minOne && len(out) == 0) {
			break
		}
		out = append(out, e.Data)
	}
	return out
}

// after returns the position of the first entry that ends above an offset, or the number of
// entries.
func (t *tail) after(o record.Offset) int {
	return sort.Search(len(t.entries), func(i int) bool { return t.entries[i].next > o })
}

// oldestMs returns when the oldest pending entry arrived, false if none is pending.
func (t *tail) oldestMs() (int64, bool) {
	if t.written == len(t.entries) {
		return 0, false
	}
	return t.entries[t.written].atMs, true
}
