package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/link/api"
	"tidewater/link/move"
)

const (
	// verificationsMax limits the comparisons at a time. Each reads one partition on both sides.
	verificationsMax = 2
	// A call waits up to verifyWait for the result. A comparison ends after verifyIdle without a call.
	verifyWait, verifyIdle = 2 * time.Second, 15 * time.Second
	// verifyAttempts limits how often a topic's comparison begins, if retention overtakes it.
	verifyAttempts = 3
)

// verifier has the comparisons that commands wait for. They are not stored.
type verifier struct {
	running sync.WaitGroup

	mu     sync.Mutex
	byID   map[uint64]*verification
	closed bool
}

type verification struct {
	cancel context.CancelFunc
	idle   *time.Timer
	done   chan struct{}
	topics []api.Verified // complete when done is closed
}

// close ends all comparisons, and waits for them.
func (v *verifier) close() {
	v.mu.Lock()
	v.closed = true
	for _, one := range v.byID {
		one.cancel()
	}
	v.mu.Unlock()
	v.running.Wait()
}

func (s *Service) beginVerify(ctx context.Context, l *cluster.Link, r api.Request) (none api.Response, _ error) {
	mirrors, err := mirrorsNamed(s.cfg.Controller.View(), l, r.Topics)
	if err != nil {
		return none, err
	}
	v := &s.verifier
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed || len(v.byID) == verificationsMax {
		return none, fmt.Errorf("%d comparisons are running, or the broker is stopping: try again later", verificationsMax)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	id, one := rand.Uint64(), &verification{cancel: cancel, idle: time.AfterFunc(verifyIdle, cancel), done: make(chan struct{})}
	v.byID[id] = one
	v.running.Go(func() {
		one.topics = s.verify(ctx, l, mirrors)
		close(one.done)
		<-ctx.Done()
		v.mu.Lock()
		defer v.mu.Unlock()
		delete(v.byID, id)
	})
	return api.Response{Verification: &api.Verification{ID: id}}, nil
}

func (s *Service) verifyStatus(_ context.Context, _ *cluster.Link, r api.Request) (none api.Response, _ error) {
	s.verifier.mu.Lock()
	one := s.verifier.byID[r.Verification]
	s.verifier.mu.Unlock()
	if one == nil {
		return none, errors.New("the comparison was interrupted, perhaps by a new leader of the controller: run it again")
	}
	one.idle.Reset(verifyIdle)
	out := &api.Verification{ID: r.Verification}
	select {
	case <-one.done:
		out.Done, out.Topics = true, one.topics
		one.cancel()
	case <-time.After(verifyWait):
	}
	return api.Response{Verification: out}, nil
}

func (s *Service) verify(ctx context.Context, l *cluster.Link, mirrors []*cluster.Mirror) (all []api.Verified) {
	host := &moveHost{s: s, ctx: ctx, link: l}
	defer host.close()
	env, unreachable := host.open(false)
	if unreachable == nil {
		unreachable = checkCluster(ctx, l, host.from)
	}
	if l.BytesPerSecond > 0 {
		env.Source = pacedSource{env.Source, l.BytesPerSecond, func(d time.Duration) error { return loop.Sleep(ctx, d) }}
	}
	for _, m := range mirrors {
		result, err := api.Verified{}, unreachable
		for n := 0; unreachable == nil && (n == 0 || n < verifyAttempts && errors.Is(err, kerr.OffsetOutOfRange)); n++ {
			err = host.read(func() (err error) { result, err = verifyTopic(env, m); return err })
		}
		if result.Topic = m.Name; err != nil {
			result.Fault = printable(err.Error())
		}
		all = append(all, result)
	}
	return all
}

// pacedSource limits the rate of one reader.
type pacedSource struct {
	move.Source
	bytesPerSecond int64
	sleep          func(time.Duration) error
}

func (s pacedSource) Fetch(p move.Partition, offset int64) (*kmsg.FetchResponseTopicPartition, error) {
	got, err := s.Source.Fetch(p, offset)
	if err != nil {
		return nil, err
	}
	return got, s.sleep(time.Duration(int64(len(got.RecordBatches)) * int64(time.Second) / s.bytesPerSecond))
}

// verifyTopic compares the offsets that both sides have. Only the writers' side may have more.
func verifyTopic(env move.Env, m *cluster.Mirror) (v api.Verified, _ error) {
	pairs, err := env.Pairs([]*cluster.Mirror{m})
	source, sourceErr := env.Source.Properties([]string{m.Name})
	local, localErr := env.Local.Properties([]string{m.Name})
	if err := cmp.Or(err, sourceErr, localErr); err != nil {
		return v, err
	}
	for _, p := range pairs {
		c := env.Comparison(p, source[m.Name], local[m.Name])
		switch {
		case m.State == cluster.MirrorCutOver || m.State == cluster.MirrorRollingBack:
			c.End = p.Source.Stable
		case p.Local.Stable > p.Source.End:
			return v, fmt.Errorf("partition %d ends at offset %d here, but at %d at the source", p.Index, p.Local.Stable, p.Source.End)
		}
		v.Lag += p.Source.Stable - c.End
		v.Deleted += min(c.From, p.Source.Stable) - p.Source.Start
		err := c.Run()
		if v.Records += c.Equal; err != nil {
			return v, fmt.Errorf("partition %d: %w", p.Index, err)
		}
	}
	if m.State == cluster.MirrorStopped { // its difference can be a gap, which no side has
		return v, fmt.Errorf("the mirror has stopped: %s", m.Cause)
	}
	return v, nil
}
