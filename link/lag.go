package link

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/link/source"
)

// topicLag is how far a mirror topic is behind. It compares the ends of both sides, so it is also
// right for a topic that no broker fetches.
type topicLag struct {
	offsets int64  // left to copy; -1 is not known
	waits   string // names a partition that waits for an open transaction

	at        time.Time
	perSecond float64 // by how much the lag falls, smoothed
}

// secondsLeft estimates when the lag is 0. It returns -1 if the lag does not fall.
func (l topicLag) secondsLeft() int64 {
	if l.offsets <= 0 {
		return l.offsets
	}
	if left := math.Ceil(float64(l.offsets) / l.perSecond); left > 0 && left < math.MaxInt32 {
		return int64(left)
	}
	return -1
}

// after returns l with the speed that follows from an earlier measurement.
func (l topicLag) after(last topicLag) topicLag {
	const smoothing = 3 * pollEvery
	if elapsed := l.at.Sub(last.at); last.offsets > 0 && l.offsets > 0 && elapsed > 0 {
		l.perSecond = float64(last.offsets-l.offsets) / elapsed.Seconds()
		if last.perSecond != 0 {
			l.perSecond += (last.perSecond - l.perSecond) * float64(smoothing) / float64(smoothing+elapsed)
		}
	}
	return l
}

// lagMeter is the job that measures the lag of a link's topics.
type lagMeter struct {
	cfg  *Config
	last atomic.Pointer[map[string]topicLag]
	// reached is the last result for which the source has answered. A forced cutover reports it.
	reached atomic.Pointer[map[string]topicLag]
}

func (g *lagMeter) step(ctx context.Context, l *cluster.Link, from *source.Client) ([]string, error) {
	lags, err := g.measure(ctx, l, from)
	if g.last.Store(&lags); err == nil {
		g.reached.Store(&lags)
	}
	return nil, err
}

// lastLags returns the lags of the last step by topic. The caller must not change them.
func (g *lagMeter) lastLags() map[string]topicLag {
	if lags := g.last.Load(); lags != nil {
		return *lags
	}
	return nil
}

// measure returns the lags of the topics whose writers are at the source.
func (g *lagMeter) measure(ctx context.Context, l *cluster.Link, from *source.Client) (map[string]topicLag, error) {
	v := g.cfg.Controller.View()
	var names []string
	var ids []record.PartitionID
	for _, m := range v.Mirrors(l.Name) {
		if m.Copies() || m.State == cluster.MirrorPaused {
			names = append(names, m.Name)
			for p := range v.Topic(m.Topic).Partitions {
				ids = append(ids, record.PartitionID{Topic: m.Topic, Partition: int32(p)})
			}
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	ends, err := sourceOffsets(ctx, l, from, names, from.Admin.ListEndOffsets)
	if len(ends) == 0 {
		return nil, err
	}
	local := g.cfg.Coordinators.HighWatermarks(ctx, ids)
	stable := sync.OnceValue(func() kadm.ListedOffsets {
		listed, _ := sourceOffsets(ctx, l, from, names, from.Admin.ListCommittedOffsets) // the lag is right without them
		return listed
	})
	lags := make(map[string]topicLag, len(names))
	for _, name := range names {
		here := local[:len(v.TopicByName(name).Partitions)]
		local = local[len(here):]
		lag := topicLag{offsets: offsetsBehind(here, ends[name]), at: time.Now()}
		for p, end := range here {
			if end < 0 || int64(end) >= ends[name][int32(p)].Offset {
				continue
			}
			if s, ok := stable().Lookup(name, int32(p)); ok && s.Err == nil && s.Offset == int64(end) {
				lag.waits = fmt.Sprintf("partition %d waits for a transaction that is open at the source, from offset %d", p, end)
			}
		}
		lags[name] = lag.after(g.lastLags()[name])
	}
	return lags, err
}

// sourceOffsets calls list for the topics that the source describes. With one forbidden topic among
// the names, kadm would return nothing.
func sourceOffsets(ctx context.Context, l *cluster.Link, from *source.Client, names []string,
	list func(context.Context, ...string) (kadm.ListedOffsets, error),
) (kadm.ListedOffsets, error) {
	topics, err := from.Topics(ctx, l.SourceCluster, names) // list finds them in the client's cache
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return topics[name] == nil || topics[name].ErrorCode != 0 })
	if len(names) == 0 {
		return nil, err
	}
	return list(ctx, names...)
}

// offsetsBehind returns the lag of a topic, or -1 if an end is not known.
func offsetsBehind(here []record.Offset, there map[int32]kadm.ListedOffset) (sum int64) {
	for p := range max(len(here), len(there)) {
		var copied int64 // a new partition has nothing yet
		if p < len(here) {
			copied = int64(here[p])
		}
		end, ok := there[int32(p)]
		if !ok || end.Err != nil || end.Offset < 0 || copied < 0 {
			return -1
		}
		sum += min(max(end.Offset-copied, 0), math.MaxInt64-sum)
	}
	return sum
}
