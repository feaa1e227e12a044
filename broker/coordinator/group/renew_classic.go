package group

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// renewReadsMax bounds the records that one step of a renewal reads from the log.
const renewReadsMax = 100

// recordLocation is the offset of a record and the size of its value: 0 for none or a tombstone.
type recordLocation struct {
	at      record.Offset
	bytes   int
	members int
}

// findClassicRecord locates the record of a classic group relative to the start of its batch.
func (g *group) findClassicRecord(records []kv) (recordLocation, bool) {
	for i, r := range records {
		if binary.BigEndian.Uint16(r.key) == groupKeyVersion {
			found := recordLocation{at: record.Offset(i), bytes: len(r.value)}
			if s := g.classic(); s != nil {
				found.members = len(s.members)
			}
			return found, true
		}
	}
	return recordLocation{}, false
}

// copyClassicRecord renews the record of a classic group from the log, and reports whether that is
// still to be done. During a rebalance, which members can prolong forever, only the log has the
// last complete generation.
func (c *core) copyClassicRecord(g *group, room *int) (left bool) {
	if len(g.touched) > 0 || g.persisting != nil {
		return true // after a downgrade, the log may only have records of the other protocol
	}
	last := g.classicRecord
	if last.bytes == 0 || last.at >= c.renewBefore {
		return false
	}
	if g.own > 0 {
		return true
	}
	*room -= max(renewMax/renewReadsMax, last.bytes/renewRecordBytes)
	c.effects = append(c.effects, coordinator.Effect{Read: func(ctx context.Context, log logio.OffsetReader, end coordinator.CompletionFunc) {
		value, err := readValueAt(ctx, log, last.at)
		if err != nil {
			c.cfg.Log.Warn("failed to read the record of a group to shorten its log; retrying", "group", g.id, "error", err)
		}
		end(func(now time.Time) {
			// The copy must not follow a newer record or a tombstone.
			if err == nil && !c.dropped && c.groups[g.id] == g && g.state != dead && g.classic() != nil && g.own == 0 && g.classicRecord == last {
				c.write(g, now, []kv{{groupKey(g.id), value}}, func(time.Time, int16) {
					g.classicRecord.members = last.members // the copy does not have the present ones
				})
			}
		})
	}})
	return true
}

// readValueAt returns the value of the record at an offset.
func readValueAt(ctx context.Context, log logio.OffsetReader, at record.Offset) ([]byte, error) {
	res, err := log.Read(ctx, logio.ReadRequest{Offset: at, BytesMax: 1, MinOne: true, CurrentEpoch: -1})
	if err != nil {
		return nil, fmt.Errorf("read offset %d: %w", at, err)
	}
	var r record.Reader
	for b, err := range record.Batches(res.Batches...) {
		if err == nil {
			err = r.Reset(b, 0)
		}
		if err != nil {
			return nil, fmt.Errorf("read offset %d: %w", at, err)
		}
		for r.Next() {
			if rec := r.Record(); rec.Offset == at {
				return bytes.Clone(rec.Value), nil
			}
		}
	}
	return nil, fmt.Errorf("read offset %d: no valid record", at)
}
