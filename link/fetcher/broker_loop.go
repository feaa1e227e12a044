package fetcher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/link/source"
)

const (
	// A Fetch requests four times what the last one has got, within these bounds. So an idle loop
	// reserves little memory.
	fetchBytesMin, fetchBytesMax = 256 << 10, 8 << 20
	// idleWait is how long the source holds a Fetch without records. shortWait replaces it while a
	// partition is left out, and is also how long one slow log delays the others.
	idleWait, shortWait = 500 * time.Millisecond, 25 * time.Millisecond
	// roundMin spaces small fetches, so that a busy source does not cost a request per batch.
	roundMin = 10 * time.Millisecond
	// roundTimeout leaves time for the largest response on a slow network.
	roundTimeout = 2 * time.Minute
	// epochQueryVersion is Fetch in Kafka 2.3 to 2.6. It has no LastFetchedEpoch, but consumers may
	// send OffsetForLeaderEpoch.
	epochQueryVersion = 11
)

// feed is a Copy with its place at the source.
type feed struct {
	*Copy
	sourcePartition
	id          record.PartitionID // here
	topicID     [16]byte           // at the source
	leaderEpoch int32              // at the source; -1 if it has none
	answered    atomic.Bool        // it has been through a round

	// Only the feed's brokerLoop uses the rest.
	askedAt           record.Offset
	askedIn, servedIn int64 // the last rounds of the session with a request, and with records
	notBefore         time.Time
	epochChecked      bool
}

// brokerLoop fetches the partitions that one broker of the source leads.
type brokerLoop struct {
	link    *linkFetcher
	source  kmsg.Requestor
	wake    chan struct{}
	cancel  context.CancelFunc
	session session
	bytes   int // of records in the last response

	suspects suspects

	mu    sync.Mutex
	feeds []*feed
}

func (b *brokerLoop) add(f *feed) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.feeds = append(b.feeds, f)
}

// live returns the feeds that have not ended.
func (b *brokerLoop) live() []*feed {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.feeds = slices.DeleteFunc(b.feeds, func(f *feed) bool { return f.Err() != nil })
	return slices.Clone(b.feeds)
}

func (b *brokerLoop) run(ctx context.Context) {
	for ctx.Err() == nil {
		began, all, wait := time.Now(), b.live(), idleWait
		feeds := slices.DeleteFunc(all, func(f *feed) bool { return !f.Ready() || began.Before(f.notBefore) })
		if feeds = b.suspects.narrow(feeds); len(feeds) < len(all) {
			wait = shortWait
		}
		if len(feeds) == 0 {
			b.sleep(ctx, wait)
			continue
		}
		if err := guard.Call(func() error { return b.round(ctx, feeds, wait) }); err != nil {
			if errors.Is(err, source.ErrTooLarge) {
				b.suspects.refused(feeds, err)
			}
			// The next connection may reach another cluster or topic. New feeds check both ids.
			b.session.epoch, b.bytes = 0, 0
			endAll(b.live(), fmt.Errorf("fetch from the source: %w", err))
		}
		pause := b.link.limiter.take(time.Now(), b.bytes)
		if b.bytes < fetchBytesMin {
			pause = max(pause, roundMin-time.Since(began))
		}
		_ = loop.Sleep(ctx, pause) // the loop checks ctx
	}
}

func endAll(feeds []*feed, err error) {
	for _, f := range feeds {
		f.End(err)
	}
}

// sleep ends early when feeds were added, or a log has taken its appends.
func (b *brokerLoop) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-b.wake:
	case <-time.After(d):
	}
}

// fetched is what is left to do after a Fetch. It holds nothing of the response: a source could
// otherwise fill the memory, by delaying the next answer on each of its brokers.
type fetched struct {
	outside   []*feed // of the source's log
	unchecked []*feed // need checkEpochs before their first append
	complete  bool    // the source has reported all news
}

// round sends one Fetch, and the requests that its answers require.
func (b *brokerLoop) round(ctx context.Context, feeds []*feed, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	got, err := b.fetch(ctx, feeds, wait)
	if err = errors.Join(err, b.checkEpochs(ctx, got.unchecked), b.findStarts(ctx, got.outside)); err != nil {
		return err
	}
	now := time.Now()
	for _, f := range feeds {
		for f.waiting.Load() > 0 && time.Since(now) < shortWait && ctx.Err() == nil {
			b.sleep(ctx, shortWait-time.Since(now))
		}
		if f.answered.Store(true); got.complete {
			f.heard(now)
		}
	}
	return nil
}

// fetch sends one Fetch, and appends its answers.
func (b *brokerLoop) fetch(ctx context.Context, feeds []*feed, wait time.Duration) (got fetched, _ error) {
	size := b.link.limiter.fit(min(max(4*b.bytes, fetchBytesMin), fetchBytesMax))
	held := b.link.memory.Reserve(ctx, fair.Client{User: b.link.link.Name}, int64(2*size)) // the response, and its batches
	if held == nil {
		return got, fmt.Errorf("wait for memory: %w", ctx.Err())
	}
	defer held.Release()

	req := b.session.request(feeds)
	req.MaxBytes, req.MaxWaitMillis, b.bytes = int32(size), int32(wait.Milliseconds()), 0
	resp, err := req.RequestWith(ctx, b.source)
	switch {
	case err != nil:
		return got, err
	case resp.ErrorCode != 0 && req.SessionEpoch > 0:
		b.session.epoch = 0 // the source has evicted the session
		return got, nil
	case resp.ErrorCode != 0:
		return got, kerr.ErrorForCode(resp.ErrorCode)
	}
	answers := b.session.answers(resp)
	for _, p := range answers {
		b.bytes += len(p.RecordBatches)
	}
	held.Resize(2 * b.bytes)
	got.complete = resp.ThrottleMillis == 0 // a quota makes a response empty, whatever the source has
	if got.complete || b.bytes > 0 {
		b.suspects.answered(feeds, answers, b.bytes)
	}
	for f, p := range answers {
		switch _, epoch := f.Position(); {
		case f.Err() != nil:
		case p.ErrorCode == kerr.OffsetOutOfRange.Code:
			got.outside = append(got.outside, f)
		case p.ErrorCode != 0:
			f.End(fmt.Errorf("the source answers %w", kerr.ErrorForCode(p.ErrorCode)))
		case resp.Version == epochQueryVersion && epoch >= 0 && !f.epochChecked:
			got.unchecked, got.complete = append(got.unchecked, f), false
			b.session.epoch = 0 // a new session repeats the answer
		default:
			now := time.Now()
			b.link.inTurn(func() { f.Apply(now, p) })
			if next, _ := f.Position(); next > f.askedAt {
				// A table measures its rate in offsets, so holes count as records.
				f.servedIn, f.notBefore = b.session.round, now.Add(b.link.cfg.Delay("", f.topic, f.id, int(next-f.askedAt), len(p.RecordBatches)))
			}
		}
	}
	return got, nil
}

func byTopic(feeds []*feed) map[string][]*feed {
	topics := map[string][]*feed{}
	for _, f := range feeds {
		topics[f.topic] = append(topics[f.topic], f)
	}
	return topics
}

// findStarts asks where the logs of feeds begin. The error OFFSET_OUT_OF_RANGE does not say that.
func (b *brokerLoop) findStarts(ctx context.Context, feeds []*feed) error {
	if len(feeds) == 0 {
		return nil
	}
	const earliest = -2
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	for topic, feeds := range byTopic(feeds) {
		t := kmsg.ListOffsetsRequestTopic{Topic: topic}
		for _, f := range feeds {
			t.Partitions = append(t.Partitions,
				kmsg.ListOffsetsRequestTopicPartition{Partition: f.partition, CurrentLeaderEpoch: f.leaderEpoch, Timestamp: earliest})
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, b.source)
	if err != nil {
		return err
	}
	starts := map[*feed]int64{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 && p.Offset >= 0 {
				starts[b.session.sent[sourcePartition{t.Topic, p.Partition}]] = p.Offset
			}
		}
	}
	for _, f := range feeds {
		if start, ok := starts[f]; ok {
			b.link.inTurn(func() { f.OutOfRange(time.Now(), record.Offset(start)) })
		} else {
			f.End(errors.New("the source does not report its log start"))
		}
	}
	return nil
}

// checkEpochs ends the feeds whose logs have diverged, before their first append. One check is
// enough: only a new leader truncates, and it refuses the feed's leader epoch.
func (b *brokerLoop) checkEpochs(ctx context.Context, feeds []*feed) error {
	if len(feeds) == 0 {
		return nil
	}
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	for topic, feeds := range byTopic(feeds) {
		t := kmsg.OffsetForLeaderEpochRequestTopic{Topic: topic}
		for _, f := range feeds {
			_, epoch := f.Position()
			t.Partitions = append(t.Partitions,
				kmsg.OffsetForLeaderEpochRequestTopicPartition{Partition: f.partition, CurrentLeaderEpoch: f.leaderEpoch, LeaderEpoch: int32(epoch)})
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, b.source)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if f := b.session.sent[sourcePartition{t.Topic, p.Partition}]; f != nil && p.ErrorCode == 0 {
				f.epochChecked = true
				if next, epoch := f.Position(); p.LeaderEpoch < int32(epoch) || p.EndOffset < int64(next) {
					f.diverged(record.Offset(max(p.EndOffset, 0)))
				}
			}
		}
	}
	endAll(slices.DeleteFunc(feeds, func(f *feed) bool { return f.epochChecked }), errors.New("the source does not report the end of a leader epoch"))
	return nil
}
