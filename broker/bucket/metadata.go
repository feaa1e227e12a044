package bucket

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/metrics"
)

// The leader of the controller writes the cluster's metadata to the bucket: topics, users, ACLs.
// If it cannot reach the bucket, everything created from then on would be missing after a restore,
// however long ago that was. So it hands the controller over to a broker that can:
//
//	leader of the controller                     other brokers
//	  │ metadata have not been written
//	  │ for keepFailing
//	  ├─ reach? ─────────────────────────────────►│ wrote a tail object lately?
//	  │◄──────────────────────────────────── yes ─┤
//	  ├─ transfers the controller's group ───────►│ writes the metadata
//
// Which broker may get the controller is decided in cluster.Controller.Cede. If there is none, the
// leader stays where it is and asks again.

const (
	// keepFailing is how long the metadata must have failed to reach the bucket before another
	// broker is to write them: longer than a store's short outages.
	keepFailing = 10 * time.Second
	// keepHangs is how long one attempt may take before it counts as failed.
	keepHangs = time.Minute
	// reachedLately is how old a broker's newest tail object may be for it to count as reaching the
	// bucket. There is one every ten seconds at least.
	reachedLately = 20 * time.Second
)

// metadata is how saving the cluster's metadata in the bucket goes.
type metadata struct {
	mu     sync.Mutex // guards what follows
	began  time.Time  // of the attempt under way, else zero
	since  time.Time  // of the first attempt that failed since the last one that did not; zero: none
	failed error      // of the newest of them
}

// step makes one attempt, if this broker leads the controller, and notes how it ends.
func (m *metadata) step(leading bool, write func() error) error {
	m.mu.Lock()
	began := time.Now()
	m.began = began
	m.mu.Unlock()
	err := write()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.began = time.Time{}
	switch {
	case !leading || err == nil:
		m.since, m.failed = time.Time{}, nil
	case errors.Is(err, errNotConnected), errors.Is(err, objstore.ErrUnavailable), errors.Is(err, objstore.ErrDenied):
		if m.since.IsZero() {
			m.since = began
		}
		m.failed = err
	} // otherwise another broker did not answer, or a newer controller writes
	return err
}

// failing says for how long the metadata have failed to reach the bucket, 0 if they have not, and
// why.
func (m *metadata) failing(now time.Time) (time.Duration, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case !m.since.IsZero():
		return now.Sub(m.since), m.failed
	case !m.began.IsZero() && now.Sub(m.began) >= keepHangs:
		return now.Sub(m.began), fmt.Errorf("%w: no answer", objstore.ErrUnavailable)
	}
	return 0, nil
}

func (m *metadata) metrics() metrics.Collector {
	return metrics.Collector{metrics.Gauge("metadata_unsaved_seconds",
		"Time since saving the cluster's metadata to the bucket began to fail; 0 if it works, or if this broker is not the controller.", func() float64 {
			d, _ := m.failing(time.Now())
			return d.Seconds()
		})}
}

// watchMetadata transfers the controller's leadership while the metadata cannot be saved from here.
// tried is when it was last tried.
func (b *Bucket) watchMetadata(ctx context.Context, now, tried time.Time) time.Time {
	failing, err := b.metadata.failing(now)
	if failing < keepFailing || now.Sub(tried) < keepFailing || !b.cfg.Controller().Leadership().Leading {
		return tried
	}
	b.cfg.Log.Warn("failed to save cluster metadata to the bucket from the controller", "for", failing.Round(time.Second), "error", err)
	if err := b.cfg.Controller().Cede(ctx, true); err != nil {
		b.cfg.Log.Warn("failed to transfer controller leadership", "error", err)
	}
	return now
}

// Reaching asks which brokers reach the bucket, this one included.
func (b *Bucket) Reaching(ctx context.Context) (nodes []int32) {
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	if _, err := b.AnswerReach(ctx, b.cfg.Node, rpc.None{}); err == nil {
		nodes = append(nodes, b.cfg.Node)
	}
	for r := range rpc.Reach.AskAll(ctx, b.cfg.Network, b.cfg.Others(), rpc.None{}) {
		if r.Err == nil {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// AnswerReach answers rpc.Reach: no error if this broker has written to the bucket lately.
func (b *Bucket) AnswerReach(context.Context, int32, rpc.None) (rpc.None, error) {
	if age := b.sinceWritten(); age > reachedLately || b.Fenced() {
		return rpc.None{}, fmt.Errorf("%w: nothing was written to the bucket for %s", objstore.ErrUnavailable, age.Round(time.Second))
	}
	return rpc.None{}, nil
}
