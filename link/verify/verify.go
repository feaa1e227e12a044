// Package verify compares a partition's records on both sides of a cluster link. It reads them as a
// consumer does, and on purpose shares no code with the conversion that fills mirror topics, not
// even the filter for aborted transactions.
//
// The package has no goroutine and no clock, and stores nothing.
package verify

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"tidewater/internal/record"
)

// missingKeysMax limits the keys that wait for a later record, to about 25 MB. If a partition has
// more, it is read in several passes.
const missingKeysMax = 400_000

const lackHere, lackThere = "only the source has a record", "the source lacks the record"

// Difference is the error for an offset at which the two sides differ.
type Difference struct {
	Offset int64
	What   string
}

func (d *Difference) Error() string { return fmt.Sprintf("offset %d: %s", d.Offset, d.What) }

// Comparison compares the offsets [From, End) of one partition.
type Comparison struct {
	// Source and Local are unused consumers that end at their last stable offsets. Records after
	// End only count as the reason why compaction has removed an earlier one.
	Source, Local Consumer
	From, End     int64
	// Compacted allows one side to lack a record if a later record has its key, or if it is a
	// tombstone from before TombstonesExpiredMs, in milliseconds since the Unix epoch.
	Compacted           bool
	TombstonesExpiredMs int64
	// Restamped ignores the timestamps of records that the source has stamped with LogAppendTime
	// below this offset. A rollback cannot keep those.
	Restamped int64

	// Equal counts the records that both sides have.
	Equal int64
}

// Run returns nil if both sides are equal, a *Difference, or the error of a read.
func (c *Comparison) Run() (err error) {
	for from := c.From; from < c.End && err == nil; {
		from, err = c.pass(from, missingKeysMax)
	}
	return err
}

// pass compares the offsets [from, end). It ends early when keysMax keys are missing on one side.
func (c *Comparison) pass(from int64, keysMax int) (end int64, err error) {
	source, local := c.Source, c.Local
	source.From, local.From, end = from, from, c.End
	missing := map[[16]byte]Difference{} // by the hash of the key
	expired := map[[16]byte]Difference{} // likewise, the tombstones that may be missing
	var there, here *record.Record       // nil once they are compared
	for {
		if there == nil {
			there, err = source.Next()
		}
		if here == nil && err == nil {
			here, err = local.Next()
		}
		if err != nil {
			return 0, err
		}
		r, lack := there, ""
		switch {
		case there == nil && here == nil:
			return end, cmp.Or(earliest(missing), c.findUndeleted(expired, end))
		case here == nil || there != nil && there.Offset < here.Offset:
			there, lack = nil, lackHere
		case there == nil || here.Offset < there.Offset:
			r, here, lack = here, nil, lackThere
		case int64(r.Offset) >= end:
			there, here = nil, nil
		default:
			if field := differingField(there, here, source.batch.LogAppendTime() && int64(r.Offset) < c.Restamped); field != "" {
				return 0, &Difference{int64(r.Offset), "the records have different " + field}
			}
			c.Equal++
			there, here = nil, nil
		}
		if len(missing)+len(expired) > 0 && r.Key != nil {
			// Compaction never removes a tombstone and keeps an older record of its key.
			key := keyHash(r)
			delete(expired, key)
			if survives := r.Value == nil && int64(r.Offset) < c.End && lack != "" && lack != missing[key].What; !survives {
				delete(missing, key)
			}
		}
		switch offset := int64(r.Offset); {
		case offset >= end && len(missing)+len(expired) == 0:
			return end, nil
		case offset >= end || lack == "":
		case !c.Compacted || r.Key == nil:
			return 0, &Difference{offset, lack}
		default:
			into := missing
			if r.Value == nil && r.Timestamp < c.TombstonesExpiredMs {
				into = expired
			}
			if into[keyHash(r)] = (Difference{offset, lack}); len(missing)+len(expired) >= keysMax {
				end = offset + 1
			}
		}
	}
}

// findUndeleted reads a side again if it lacks expired tombstones below end. It must also lack the
// older values of their keys.
func (c *Comparison) findUndeleted(expired map[[16]byte]Difference, end int64) error {
	lacks := map[string]bool{}
	for _, d := range expired {
		lacks[d.What] = true
	}
	for i, side := range []Consumer{c.Local, c.Source} {
		lack := []string{lackHere, lackThere}[i]
		for side.From, side.End = c.From, end; lacks[lack]; {
			r, err := side.Next()
			if err != nil {
				return err
			}
			if r == nil {
				break
			}
			if d := expired[keyHash(r)]; d.What == lack && r.Key != nil && r.Value != nil && int64(r.Offset) < d.Offset {
				return &d
			}
		}
	}
	return nil
}

func keyHash(r *record.Record) [16]byte {
	sum := sha256.Sum256(r.Key)
	return [16]byte(sum[:])
}

func earliest(missing map[[16]byte]Difference) (err error) {
	var first *Difference
	for _, d := range missing {
		if first == nil || d.Offset < first.Offset {
			first, err = &d, &d
		}
	}
	return err
}

// differingField names what differs, and never its content: the caller may lack the right to read.
func differingField(a, b *record.Record, restamped bool) string {
	same := func(x, y []byte) bool { return (x == nil) == (y == nil) && bytes.Equal(x, y) }
	switch {
	case !same(a.Key, b.Key):
		return "keys"
	case !same(a.Value, b.Value):
		return "values"
	case !slices.EqualFunc(a.Headers, b.Headers, func(x, y record.Header) bool { return x.Key == y.Key && same(x.Value, y.Value) }):
		return "headers"
	case a.Timestamp != b.Timestamp && !restamped:
		return "timestamps"
	}
	return ""
}
