package policy

import (
	"bytes"
	"math/bits"
	"sync/atomic"
	"time"

	"tidewater/internal/record"
	"tidewater/schema/serde"
)

// A mask can miss its purpose without an error: its path matches nothing, or the key has the same
// value. This file detects both.

// maskCounters is the state of one mask.
type maskCounters struct {
	matches atomic.Int64
	inKey   atomic.Pointer[time.Time]
}

// MaskReport is what one mask has found since its policy was compiled.
type MaskReport struct {
	Path string
	// Values counts the values that were masked, and Matches those that had the field, even as null.
	Values, Matches int64
	// InKey is when a key last had the field or its value. It is zero if none had.
	InKey time.Time
}

// Masks returns a report for each mask.
func (p *Policy) Masks() []MaskReport {
	reports := make([]MaskReport, len(p.masks))
	for i, m := range p.masks {
		reports[i] = MaskReport{Path: m.Name(), Values: p.maskedValues.Load(), Matches: p.counters[i].matches.Load()}
		if at := p.counters[i].inKey.Load(); at != nil {
			reports[i].InKey = *at
		}
	}
	return reports
}

// countValue counts the matches in the value that was masked last.
func (m *masker) countValue() {
	m.values++
	for left := uint64(m.matched); left != 0; left &= left - 1 {
		m.matches[bits.TrailingZeros64(left)]++
	}
}

// publish adds the counts of a batch to those of its policy.
func (m *masker) publish(p *Policy, now func() time.Time) {
	for i, n := range m.matches {
		if p.counters[i].matches.Add(n); m.inKey&(1<<i) != 0 {
			p.counters[i].inKey.Store(new(now()))
		}
	}
	// This comes last, so that no report has the values without their matches.
	p.maskedValues.Add(m.values)
}

const (
	// A text of fewer than comparedBytesLeast can be in a key by chance. Keys of more than
	// comparedKeyBytesMax are not searched.
	comparedBytesLeast, comparedKeyBytesMax = 6, 1 << 10
	// keySchemaEvery limits how often a policy looks up the schema of a key. Binary keys can look like
	// ids that the registry lacks, and that answer is not cached.
	keySchemaEvery = time.Minute
)

// compareWithKey notes the masks of a field whose original text is a part of the record's key.
func (m *masker) compareWithKey(p maskPosition, text string) {
	if p.hits != 0 && len(text) >= comparedBytesLeast && len(text) <= len(m.key) && bytes.Contains(m.key, []byte(text)) {
		m.inKey |= p.hits
	}
}

// inspectKey prepares compareWithKey for a record. It also notes the masks whose paths match in the
// first key of the batch: the keys of one producer have the same fields.
func (w *batchProcessor) inspectKey(r *record.Record) {
	m, whole := w.masker, serde.Key(r)
	// The words in an envelope's schema are no values.
	if m.key = r.Key; len(r.Key) > comparedKeyBytesMax || bytes.HasPrefix(r.Key, []byte(`{"schema":`)) {
		m.key = nil
	}
	if r.Key == nil || m.keyInspected {
		return
	}
	m.keyInspected = true
	if whole.HasSchema() {
		now, last := w.schemas.all.now(), w.policy.keySchemaAsked.Load()
		if last != nil && now.Sub(*last) < keySchemaEvery || !w.policy.keySchemaAsked.CompareAndSwap(last, &now) {
			return
		}
	}
	// Masks accept any key, so errors do not matter.
	key, err := w.schemas.identify(w.ctx, whole, r.Headers, serde.KeyHeader)
	if m.readsKey = true; err == nil && w.decoder.decode(w.ctx, key, m) == nil {
		m.inKey |= m.matched
	}
	m.readsKey = false
}
