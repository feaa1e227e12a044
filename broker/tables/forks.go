package tables

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"

	"tidewater/iceberg/history"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Forks says how much of each log is the same as in an earlier incarnation. It is nil if the bucket
// does not say.
type Forks map[record.TopicID]map[int32]history.Fork

// ReadForks reads how much of the logs of incarnation l is the same as in another one.
func ReadForks(ctx context.Context, store objstore.Store, l manifest.Layout, incarnation uint64) (Forks, error) {
	shared, err := restore.SharedLogs(ctx, store, l, uint32(incarnation))
	if shared == nil {
		return nil, err
	}
	forks := Forks{}
	for id, s := range shared {
		if forks[id.Topic] == nil {
			forks[id.Topic] = map[int32]history.Fork{}
		}
		f := history.Fork{End: s.End, Uncommitted: s.Uncommitted, Aborted: abortedSpans(s.Aborted), Base: uint64(s.Base)}
		for _, p := range s.Pasts {
			f.Pasts = append(f.Pasts, history.PointInTime{Source: uint64(p.Source), At: time.UnixMilli(p.AtMs), Restored: time.UnixMilli(p.RestoredMs)})
		}
		forks[id.Topic][id.Partition] = f
	}
	return forks, nil
}

// abortedSpans returns history.Fork.Aborted for the list of a restore.
func abortedSpans(list manifest.AbortedRecords) map[record.Offset][]translate.Span {
	all := map[record.Offset][]translate.Span{}
	for first, spans := range list { // the order does not matter
		all[first] = make([]translate.Span, len(spans))
		for i, s := range spans {
			all[first][i] = translate.Span{From: s.Start, To: s.End}
		}
	}
	return all
}

func newForkCache(read func(ctx context.Context, incarnation uint64) (Forks, error)) forkCache {
	return forkCache{read: read, turn: semaphore.NewWeighted(1), known: map[uint64]Forks{}}
}

// forkCache reads the Forks of an incarnation once for all tables. They never change.
type forkCache struct {
	read func(ctx context.Context, incarnation uint64) (Forks, error)
	// turn guards known. Unlike a mutex, it lets a committer that is stopped leave the queue.
	turn  *semaphore.Weighted
	known map[uint64]Forks // at most one for each restore that the cluster has had
}

// of is history.Config.Forks for a topic.
func (c *forkCache) of(ctx context.Context, topic record.TopicID, incarnation uint64) (_ map[int32]history.Fork, known bool, err error) {
	if err := c.turn.Acquire(ctx, 1); err != nil {
		return nil, false, err
	}
	defer c.turn.Release(1)
	forks, ok := c.known[incarnation]
	if !ok {
		if forks, err = c.read(ctx, incarnation); err != nil {
			return nil, false, err
		}
		c.known[incarnation] = forks
	}
	return forks[topic], forks != nil, nil
}
