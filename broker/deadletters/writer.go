package deadletters

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/share"
	"tidewater/broker/kafka"
	"tidewater/broker/loopback"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/security/auth"
)

// Config is what a Writer needs of its broker. The functions must be safe for concurrent use.
type Config struct {
	Shares     *share.Shares
	Controller *cluster.Controller
	Kafka      *loopback.Caller
	// Tiered says that the cluster has a bucket. A topic that the Writer creates is then tiered.
	Tiered bool
	// Leader returns the broker that leads a partition, or cluster.NoLeader.
	Leader func(t *cluster.Topic, partition int32) int32
	// Authorizer is nil without ACLs. Password reports whether a user has one.
	Authorizer *auth.Authorizer
	Password   func(user string) (stamp []byte, ok bool)
	Memory     *memory.Budget
	Log        *slog.Logger
}

// Writer writes the dead letters of the share-partitions that this broker leads.
type Writer struct {
	cfg   Config
	large *fair.Capped // the turns for large batches of a source

	waiting, written, withoutContent, discarded atomic.Int64

	mu     sync.Mutex
	pauses map[share.Key]pause
}

// pause delays a share-partition after an error, or for its user's quota.
type pause struct {
	until time.Time
	// err is the last error, and since the time of the first in a row.
	err   error
	since time.Time
}

const (
	// stepTimeout limits the work for one batch of letters.
	stepTimeout = 5 * time.Second
	// The pause after an error is as long as the errors have lasted, within these bounds.
	retryMin, retryMax = 200 * time.Millisecond, 10 * time.Second
	// problemAfter is longer than a change of leaders takes.
	problemAfter = 3 * time.Second
	problemsMax  = 20
)

// New returns a Writer that has no letters until Open.
func New() *Writer { return &Writer{pauses: map[share.Key]pause{}} }

// Open connects the Writer with its broker. Call it once, before Run.
func (w *Writer) Open(cfg Config) {
	w.cfg, w.large = cfg, cfg.Memory.Turns(memory.DeadLetters, largeStepBytes)
}

// Run writes letters until ctx ends.
func (w *Writer) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	all, ended := &fairQueue{known: map[share.Key]bool{}}, make(chan *queueNode, partitionsAtOnce)
	again := time.After(0)
	look := func() {
		due, some := w.due()
		for _, p := range due {
			w.enqueue(all, p)
		}
		if again = nil; some {
			again = time.After(retryMin)
		}
	}
	for ctx.Err() == nil {
		for l := all.start(); l != nil; l = all.start() {
			workers.Go(func() {
				if p := w.cfg.Shares.Find(l.name.(share.Key)); p != nil {
					w.step(ctx, p)
				}
				ended <- l
			})
		}
		select {
		case <-ctx.Done():
		case l := <-ended:
			// Each turn is one batch. A search for due ones after each would pass over all share-partitions.
			all.end(l)
			if p := w.cfg.Shares.Find(l.name.(share.Key)); p != nil && p.WaitingLetters() > 0 {
				w.enqueue(all, p)
			}
		case <-again:
			look()
		case <-w.cfg.Shares.LettersAdded():
			look()
		}
	}
	return nil
}

// enqueue gives a share-partition a turn, unless it has one or a pause.
func (w *Writer) enqueue(all *fairQueue, p *share.Partition) {
	key := p.Key()
	w.mu.Lock()
	last := w.pauses[key]
	w.mu.Unlock()
	if all.known[key] || last.until.After(time.Now()) {
		return
	}
	// All that have failed count as one user. Their broker may hang, and they must not delay the other
	// letters of their users.
	var user kafka.DeadLetterUser
	if last.err == nil {
		props := w.cfg.Controller.View().ResourceConfigs(cluster.Resource{Kind: cluster.Group, Name: key.Group})
		_ = json.Unmarshal([]byte(props[kafkaconfig.DeadLetterUser]), &user) // the step reports that error
	}
	all.add(string(user.Principal), key)
}

// due returns the share-partitions that have letters and no pause. some reports whether any has
// letters. It forgets the errors of all others.
func (w *Writer) due() (due []*share.Partition, some bool) {
	all, waiting := w.cfg.Shares.WithLetters(), int64(0)
	for _, p := range all {
		waiting += p.WaitingLetters()
	}
	w.waiting.Store(waiting)

	w.mu.Lock()
	defer w.mu.Unlock()
	old, now := w.pauses, time.Now()
	// The pause for a quota also holds for letters that come later.
	w.pauses = maps.Clone(old)
	maps.DeleteFunc(w.pauses, func(_ share.Key, p pause) bool { return p.err != nil || now.After(p.until) })
	for _, p := range all {
		if w.pauses[p.Key()] = old[p.Key()]; now.After(old[p.Key()].until) {
			due = append(due, p)
		}
	}
	return due, len(all) > 0
}

// step writes one batch of a share-partition's letters, and sets its next pause.
func (w *Writer) step(ctx context.Context, p *share.Partition) {
	limited, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	d := &delivery{w: w, source: p}
	err := d.run(limited)

	w.mu.Lock()
	last, now := w.pauses[p.Key()], time.Now()
	next := pause{until: now.Add(d.throttle)}
	if err != nil {
		if next.err, next.since = err, last.since; last.err == nil {
			next.since = now
		}
		next.until = next.until.Add(min(max(now.Sub(next.since), retryMin), retryMax))
	}
	w.pauses[p.Key()] = next
	w.mu.Unlock()
	if err != nil && last.err == nil && ctx.Err() == nil {
		w.cfg.Log.Warn("failed to write dead letters; retrying", "group", p.Key().Group, "partition", p.Key().Partition, "error", err)
	}
}

// Problems returns the share groups whose letters have not been written for some seconds.
func (w *Writer) Problems() (found []problem.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	reported := map[string]bool{}
	for key, p := range w.pauses { // sorted below
		if p.err == nil || time.Since(p.since) < problemAfter || reported[key.Group] {
			continue
		}
		reported[key.Group] = true
		found = append(found, problem.Problem{
			Cause: fmt.Sprintf("the dead letters of share group %s wait, and the group stops when too many do: %v", key.Group, p.err),
			Remedy: "correct that, or name another topic in the group's errors.deadletterqueue.topic.name; " +
				"if you delete that property, the waiting letters are discarded",
		})
	}
	slices.SortFunc(found, func(a, b problem.Problem) int { return strings.Compare(a.Cause, b.Cause) })
	return found[:min(len(found), problemsMax)]
}

// Metrics returns the counts of this broker's letters.
func (w *Writer) Metrics() metrics.Collector {
	return metrics.Collector{
		metrics.Counters("share_dead_letters_total", "Dead letters of share groups. The result is written, without_content or discarded.", "result",
			func() []metrics.Sample {
				return []metrics.Sample{metrics.Of(float64(w.written.Load()), "written"),
					metrics.Of(float64(w.withoutContent.Load()), "without_content"), metrics.Of(float64(w.discarded.Load()), "discarded")}
			}),
		metrics.Gauge("share_dead_letters_waiting", "Records of share groups whose dead letters are not written yet.",
			func() float64 { return float64(w.waiting.Load()) }),
	}
}
