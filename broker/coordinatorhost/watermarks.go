package coordinatorhost

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

const (
	// watermarksTimeout bounds one question to the brokers that lead others' partitions,
	// watermarksAtOnce is how many of them it names.
	watermarksTimeout = 2 * time.Second
	watermarksAtOnce  = 1000
)

// watermark is one end of a log: the call that asks another broker for it, and its field.
type watermark struct {
	call rpc.Call[[]record.PartitionID, []record.Offset]
	of   func(logio.Offsets) record.Offset
}

var (
	highWatermark = watermark{rpc.Watermarks, func(o logio.Offsets) record.Offset { return o.HighWatermark }}
	logStart      = watermark{rpc.LogStarts, func(o logio.Offsets) record.Offset { return o.LogStart }}
)

// HighWatermarks returns those of partitions, whichever broker leads them, and -1 if one is
// unknown.
func (c *Coordinators) HighWatermarks(ctx context.Context, ids []record.PartitionID) []record.Offset {
	return c.watermarks(ctx, highWatermark, ids)
}

func (c *Coordinators) watermarks(ctx context.Context, w watermark, ids []record.PartitionID) []record.Offset {
	ctx, stop := context.WithTimeout(ctx, watermarksTimeout)
	defer stop()
	out := c.watermarksHere(w, ids)
	elsewhere := map[int32][]int{} // places in ids, by who leads them
	v := c.cfg.View()
	for i, id := range ids {
		if p := v.PartitionOf(id); out[i] < 0 && p != nil && p.Leader != c.cfg.Node && c.up(p.Leader) {
			elsewhere[p.Leader] = append(elsewhere[p.Leader], i)
		}
	}
	var asking sync.WaitGroup
	for leader, places := range elsewhere {
		asking.Go(func() {
			for some := range slices.Chunk(places, watermarksAtOnce) {
				if err := c.askWatermarks(ctx, w, leader, ids, some, out); err != nil {
					c.cfg.Log.Debug("a broker does not tell how far its partitions are", "peer", leader, "error", err)
					return
				}
			}
		})
	}
	asking.Wait()
	return out
}

// askWatermarks fills in the places of out whose partitions a broker leads.
func (c *Coordinators) askWatermarks(ctx context.Context, w watermark, leader int32, ids []record.PartitionID, places []int, out []record.Offset) error {
	asked := make([]record.PartitionID, len(places))
	for i, at := range places {
		asked[i] = ids[at]
	}
	ends, err := w.call.Ask(ctx, c.cfg.Network, leader, asked)
	if err != nil {
		return err
	}
	if len(ends) != len(places) {
		return fmt.Errorf("%w: it has %d partitions of %d", rpc.ErrMessage, len(ends), len(places))
	}
	for i, at := range places {
		out[at] = ends[i]
	}
	return nil
}

// AnswerWatermarks answers rpc.Watermarks.
func (c *Coordinators) AnswerWatermarks(_ context.Context, _ int32, ids []record.PartitionID) ([]record.Offset, error) {
	return c.watermarksHere(highWatermark, ids), nil
}

// AnswerLogStarts answers rpc.LogStarts.
func (c *Coordinators) AnswerLogStarts(_ context.Context, _ int32, ids []record.PartitionID) ([]record.Offset, error) {
	return c.watermarksHere(logStart, ids), nil
}

// watermarksHere are those of partitions that are led here, -1 for others.
func (c *Coordinators) watermarksHere(w watermark, ids []record.PartitionID) []record.Offset {
	out := make([]record.Offset, len(ids))
	for i, id := range ids {
		out[i] = -1
		if o, err := c.cfg.Offsets(id); err == nil {
			out[i] = w.of(o)
		}
	}
	return out
}
