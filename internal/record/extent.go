package record

import "math"

// Extent is what the rules of a topic need to know about the records of a batch.
type Extent struct {
	Oldest, Newest int64 // the smallest and the greatest timestamp
	Keyless        bool  // at least one record has no key
	Misnumbered    bool  // the offset deltas are not 0, 1, 2 and so on
}

// Extent checks the records after the current one as HeadsLeft does, several times faster. If ok is
// false, one of them cannot be read or has too many headers, or bytes are left over. The Reader
// does not move, so HeadsLeft can return the records one by one, and the error.
func (r *Reader) Extent() (e Extent, ok bool) {
	// All that the loop needs is in local variables. The next record then depends on nothing but the
	// length of this one, and the processor reads several at the same time.
	b, at := r.body, 0
	base, deltaMax := r.batch.BaseTimestamp(), int64(r.batch.LastOffsetDelta())
	e = Extent{Oldest: math.MaxInt64, Newest: math.MinInt64}
	for i := range int64(r.left) {
		ms, delta, key, headers, end := headAt(b, at)
		if end < 0 || delta < 0 || delta > deltaMax || headers > HeadersMax {
			return Extent{}, false
		}
		at = end
		e.Oldest, e.Newest = min(e.Oldest, base+ms), max(e.Newest, base+ms)
		e.Keyless = e.Keyless || key < 0
		e.Misnumbered = e.Misnumbered || delta != i
	}
	if r.left > 0 && r.batch.LogAppendTime() {
		e.Oldest, e.Newest = r.batch.MaxTimestamp(), r.batch.MaxTimestamp()
	}
	return e, r.err == nil && at == len(b)
}
