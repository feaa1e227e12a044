package manifest

import (
	"fmt"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Kind is the type of object that an entry refers to.
type Kind uint8

// The kinds of entries. An extent is a part of a shared object. Restores write extents, and future
// versions may use them to merge small partitions. KindParquet is reserved for future versions that
// keep only one copy of the records.
const (
	KindSegment Kind = 1
	KindExtent  Kind = 2
	KindParquet Kind = 3
)

// Entry describes consecutive batches in the bucket: Length bytes at Position in the object Key.
// Keys include their full prefix, because they may belong to an older incarnation.
type Entry struct {
	Kind       Kind
	Key        string
	Index      string // key of the index object; empty for none
	Aborted    string // key of the aborted ranges; empty for none (reserved)
	Position   int64
	Length     int64
	Base, Last record.Offset // inclusive
	// FirstEpoch and LastEpoch are those of the first and last batch.
	FirstEpoch, LastEpoch record.LeaderEpoch
	// Generation is 0 for batches as they were produced. Compaction and erasure increment it.
	Generation    uint32
	CRC           uint32 // CRC-32C of the bytes
	MaxTimestamp  int64  // milliseconds since the Unix epoch, -1 for none
	MaxProducerID int64  // -1 for none
}

// Next returns the offset after the entry's last one.
func (e *Entry) Next() record.Offset { return e.Last + 1 }

// Page refers to a separate object that lists old entries, which keeps the manifest small.
type Page struct {
	Key        string
	Base, Last record.Offset
	Entries    uint32
	Bytes      int64 // data bytes of its entries
	// MaxTimestamp and MaxProducerID are the greatest of its entries.
	MaxTimestamp, MaxProducerID int64
}

// Retired is an object that no entry refers to any more. It is deleted after a grace period.
type Retired struct {
	Key string
	// Since is when the object was retired, in ms since the Unix epoch on the store's clock.
	Since int64
}

// Manifest lists the objects that hold a partition's offsets [Start, End), without gaps. Its
// methods change only the value in memory. A change takes effect when Writer.Write stores it.
type Manifest struct {
	Header    Header
	Topic     string
	Partition record.PartitionID
	Number    uint64
	// Writer is unique to one write attempt. It consists of the series and a counter.
	Writer string
	// Epoch is the leader epoch of the writer.
	Epoch record.LeaderEpoch
	// Created is milliseconds since the Unix epoch by the store's clock.
	Created  int64
	LogStart record.Offset
	// End is the offset after the last entry, or the first offset of the log if there are no entries.
	End record.Offset
	// StableTo is the offset below which the outcome of every transaction is known and stored.
	StableTo record.Offset
	// MaxProducerID is the highest producer id ever archived, -1 for none.
	MaxProducerID int64
	Epochs        []logio.EpochStart
	Pages         []Page  // oldest first, before Entries
	Entries       []Entry // contiguous, oldest first
	Retired       []Retired
	Compaction    Compaction
}

// Start returns the first readable offset: the log start offset or the base offset of the first
// entry, whichever is higher. It returns End if nothing is readable.
func (m *Manifest) Start() record.Offset {
	return max(m.First(), min(m.LogStart, m.End))
}

// First returns the base offset of the first entry, even if it is below the log start offset. It
// returns End if there are no entries.
func (m *Manifest) First() record.Offset {
	switch {
	case len(m.Pages) > 0:
		return m.Pages[0].Base
	case len(m.Entries) > 0:
		return m.Entries[0].Base
	}
	return m.End
}

// Clone returns a copy of m that can be changed without affecting m.
func (m *Manifest) Clone() *Manifest {
	c := *m
	c.Epochs = slices.Clone(m.Epochs)
	c.Pages = slices.Clone(m.Pages)
	c.Entries = slices.Clone(m.Entries)
	c.Retired = slices.Clone(m.Retired)
	return &c
}

// Append adds an entry at the end. A gap before the entry is allowed only below the log start
// offset, where nothing is readable. The first entry may start below End: after BeginAnew, End is
// inside a batch if DeleteRecords moved the log start there.
func (m *Manifest) Append(e Entry) error {
	if e.Last < e.Base || e.Length <= 0 {
		return fmt.Errorf("append manifest entry: offsets %d to %d in %d bytes", e.Base, e.Last, e.Length)
	}
	if e.Base < m.End && m.First() < m.End || e.Base > max(m.End, m.LogStart) {
		return fmt.Errorf("append manifest entry: base offset %d, manifest ends at %d, log starts at %d", e.Base, m.End, m.LogStart)
	}
	if e.Next() <= m.End {
		return fmt.Errorf("append manifest entry: it ends at %d, the manifest at %d", e.Next(), m.End)
	}
	if n := len(m.Entries); n > 0 && e.FirstEpoch < m.Entries[n-1].LastEpoch {
		return fmt.Errorf("append manifest entry: epoch %d after %d", e.FirstEpoch, m.Entries[n-1].LastEpoch)
	}
	m.Entries = append(m.Entries, e)
	m.End = e.Next()
	m.MaxProducerID = max(m.MaxProducerID, e.MaxProducerID)
	return nil
}

// Replace replaces entry i with entries and retires the old entry's objects. The new entries must
// cover the same offsets, but may omit those below the log start. now is the store's time.
func (m *Manifest) Replace(i int, entries []Entry, now int64) error {
	old := m.Entries[i]
	next := old.Base
	for n, e := range entries {
		if e.Base != next && (n > 0 || e.Base < old.Base || e.Base > m.LogStart) {
			return fmt.Errorf("replace manifest entry %d to %d: offset %d follows, want %d", old.Base, old.Last, e.Base, next)
		}
		next = e.Next()
	}
	if next != old.Next() {
		return fmt.Errorf("replace manifest entry %d to %d: the new ones end at %d", old.Base, old.Last, next-1)
	}
	m.retireEntry(old, now)
	m.Entries = slices.Replace(m.Entries, i, i+1, entries...)
	return nil
}

// Merge replaces Entries[i:end] with one entry that has the same offsets and the same number of
// bytes, and retires their objects. now is the store's time.
func (m *Manifest) Merge(i, end int, merged Entry, now int64) error {
	next, length := merged.Base, int64(0)
	for _, old := range m.Entries[i:end] {
		if old.Base != next || old.Key == merged.Key {
			return fmt.Errorf("merge manifest entries into %s: %s begins at offset %d, want another object at %d", merged.Key, old.Key, old.Base, next)
		}
		next, length = old.Next(), length+old.Length
	}
	if next != merged.Next() || length != merged.Length {
		return fmt.Errorf("merge manifest entries into %s: they end at offset %d after %d bytes, not at %d after %d",
			merged.Key, next, length, merged.Next(), merged.Length)
	}
	for _, old := range m.Entries[i:end] {
		m.retireEntry(old, now)
	}
	m.Entries = slices.Replace(m.Entries, i, end, merged)
	return nil
}

// Trim raises the log start offset and retires the entries that are entirely below it. It reports
// whether anything changed. now is the store's time. While m has pages, Trim retires nothing: the
// caller must first remove them with OldPage and RetirePage.
func (m *Manifest) Trim(logStart record.Offset, now int64) bool {
	changed := false
	if logStart > m.LogStart {
		m.LogStart, changed = logStart, true
	}
	if len(m.Pages) > 0 {
		return changed
	}
	n := 0
	for n < len(m.Entries) && m.Entries[n].Next() <= m.LogStart {
		m.retireEntry(m.Entries[n], now)
		n++
	}
	m.Entries = slices.Delete(m.Entries, 0, n)
	return changed || n > 0
}

// BeginAnew retires all entries, so that the next entry starts at the log start offset. The caller
// must have retired all pages.
func (m *Manifest) BeginAnew(logStart record.Offset, now int64) {
	for _, e := range m.Entries {
		m.retireEntry(e, now)
	}
	m.Entries, m.Compaction = nil, Compaction{}
	m.LogStart = max(m.LogStart, logStart)
	m.End, m.StableTo = m.LogStart, m.LogStart
	m.Epochs = slices.DeleteFunc(m.Epochs, func(e logio.EpochStart) bool { return e.Start >= m.End })
}

// OldPage returns the first page if it is entirely below the log start offset. The caller then
// reads the page's entries and passes them to RetirePage.
func (m *Manifest) OldPage() (Page, bool) {
	if len(m.Pages) > 0 && m.Pages[0].Last < m.LogStart {
		return m.Pages[0], true
	}
	return Page{}, false
}

// RetirePage drops the first page and retires its entries' objects.
func (m *Manifest) RetirePage(entries []Entry, now int64) {
	for _, e := range entries {
		m.retireEntry(e, now)
	}
	m.retire(m.Pages[0].Key, now)
	m.Pages = slices.Delete(m.Pages, 0, 1)
}

func (m *Manifest) retireEntry(e Entry, now int64) {
	if e.Kind == KindSegment {
		m.retire(e.Key, now)
	}
	m.retire(e.Index, now)
	m.retire(e.Aborted, now)
}

func (m *Manifest) retire(key string, now int64) {
	if key != "" {
		m.Retired = append(m.Retired, Retired{Key: key, Since: now})
	}
}

// Ripe returns up to keysMax retired keys whose grace period is over.
func (m *Manifest) Ripe(now, graceMs int64, keysMax int) []string {
	var keys []string
	for _, r := range m.Retired {
		if now-r.Since >= graceMs && len(keys) < keysMax {
			keys = append(keys, r.Key)
		}
	}
	return keys
}

// Forget drops keys from the retired list, after they were deleted.
func (m *Manifest) Forget(keys []string) {
	sorted := slices.Sorted(slices.Values(keys))
	m.Retired = slices.DeleteFunc(m.Retired, func(r Retired) bool {
		_, found := slices.BinarySearch(sorted, r.Key)
		return found
	})
}

// Spill replaces the oldest n entries with a page and returns them. The caller must store them
// under key before it writes the manifest.
func (m *Manifest) Spill(n int, key string) []Entry {
	spilled := slices.Clone(m.Entries[:n])
	m.Pages = append(m.Pages, pageOf(key, spilled))
	m.Entries = slices.Delete(m.Entries, 0, n)
	return spilled
}

// pageOf describes the page that has the entries.
func pageOf(key string, entries []Entry) Page {
	n := len(entries)
	p := Page{Key: key, Base: entries[0].Base, Last: entries[n-1].Last, Entries: uint32(n), MaxTimestamp: -1, MaxProducerID: -1}
	for _, e := range entries {
		p.Bytes += e.Length
		p.MaxTimestamp = max(p.MaxTimestamp, e.MaxTimestamp)
		p.MaxProducerID = max(p.MaxProducerID, e.MaxProducerID)
	}
	return p
}

// SetEpochs replaces the leader epoch history with h, unless h is shorter.
func (m *Manifest) SetEpochs(h []logio.EpochStart) {
	if len(h) >= len(m.Epochs) {
		m.Epochs = slices.Clone(h)
	}
}

// Bytes returns the total data size of all entries, including those in pages.
func (m *Manifest) Bytes() int64 {
	var n int64
	for _, p := range m.Pages {
		n += p.Bytes
	}
	for i := range m.Entries {
		n += m.Entries[i].Length
	}
	return n
}
