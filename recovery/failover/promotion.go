package failover

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/phrase"
	"tidewater/recovery/offline"
)

// PromotionState says how far the promote of a broker is.
type PromotionState string

// The states of a promote. After PromotionFailed, another one can begin.
const (
	PromotionNone    PromotionState = "none"
	PromotionRunning PromotionState = "running"
	PromotionFailed  PromotionState = "failed"
	PromotionDone    PromotionState = "done"
)

// StepStarting is the last step of a promote.
const StepStarting = "starting the writable cluster"

const (
	// joinEvery is how often a broker checks whether another one of its read replica was promoted. For
	// joinSoonFor after that broker has announced a promote, it checks every joinSoonEvery.
	joinEvery     = 10 * time.Second
	joinSoonEvery = 100 * time.Millisecond
	joinSoonFor   = 30 * time.Second
)

// PromotionStatus is what the admin address shows of a promote.
type PromotionStatus struct {
	State PromotionState `json:"state"`
	// Step is what a running promote does, Error why one failed, Report what one has done.
	Step   string                 `json:"step,omitempty"`
	Error  string                 `json:"error,omitempty"`
	Report *offline.PromoteReport `json:"report,omitempty"`
}

// PromoteFunc is offline.Promote for one broker.
type PromoteFunc func(ctx context.Context, o offline.PromoteOptions, progress func(string)) (*offline.PromoteReport, error)

// JoinFunc is offline.FindJoin for one broker.
type JoinFunc func(context.Context) (*offline.Join, error)

// Promotion runs the promotes of a broker, one at a time. A promote outlasts the request that
// begins it: the admin address closes before the promoted cluster starts.
type Promotion struct {
	promote  PromoteFunc // nil unless the broker is a read replica
	findJoin JoinFunc    // nil unless it may have other brokers, too
	log      *slog.Logger
	begun    chan offline.PromoteOptions // holds one
	restored chan struct{}

	mu        sync.Mutex // guards what follows
	status    PromotionStatus
	join      *offline.Join
	announced time.Time // when another broker last announced a promote
}

// NewPromotion returns a Promotion that does not run yet. promote is nil unless the broker is a
// read replica.
func NewPromotion(promote PromoteFunc, findJoin JoinFunc, log *slog.Logger) *Promotion {
	return &Promotion{promote: promote, findJoin: findJoin, log: log, begun: make(chan offline.PromoteOptions, 1), restored: make(chan struct{}),
		status: PromotionStatus{State: PromotionNone}}
}

// Begin has Run promote the broker. It does nothing if a promote runs or has made this cluster.
func (p *Promotion) Begin(o offline.PromoteOptions) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.status.State == PromotionRunning, p.status.State == PromotionDone:
	case p.promote == nil:
		return fmt.Errorf("%w: this broker is not a read replica: set --admin to the admin address of the replica", cluster.ErrInvalidRequest)
	default:
		p.status = PromotionStatus{State: PromotionRunning}
		p.begun <- o // Run has taken the last one: it has failed since
	}
	return nil
}

// Run carries out promotes until one has restored the cluster, another broker of the read replica
// has been promoted, or the context ends.
func (p *Promotion) Run(ctx context.Context) error {
	var tick <-chan time.Time
	if p.findJoin != nil {
		ticker := time.NewTicker(joinSoonEvery)
		defer ticker.Stop()
		tick = ticker.C
	}
	for looked := (time.Time{}); ; {
		select {
		case <-ctx.Done():
			return nil
		case now := <-tick:
			if now.Sub(looked) < joinEvery && !p.expectsJoin(now) {
				continue
			}
			if looked = now; p.joins(ctx) {
				return nil
			}
		case o := <-p.begun:
			if p.findJoin != nil && p.joins(ctx) { // a second promote would fence the first
				return nil
			}
			report, err := p.promote(ctx, o, func(step string) {
				p.log.Info("promoting", "step", step)
				p.set(PromotionStatus{State: PromotionRunning, Step: step})
			})
			if err != nil {
				p.log.Error("promote failed; this broker stays a read replica", "error", err)
				p.set(PromotionStatus{State: PromotionFailed, Error: phrase.Message(err.Error())})
				continue
			}
			p.log.Info("promoting", "step", StepStarting)
			p.set(PromotionStatus{State: PromotionRunning, Step: StepStarting, Report: report})
			close(p.restored)
			return nil
		}
	}
}

// joins reports whether another broker of the read replica has been promoted, and closes Restored
// then. After an error it reports false: the loop that follows the source reports the bucket.
func (p *Promotion) joins(ctx context.Context) bool {
	join, err := p.findJoin(ctx)
	if join == nil {
		if err != nil {
			p.log.Debug("failed to check whether this read replica was promoted; retrying", "error", err)
		}
		return false
	}
	p.log.Info("another broker of this read replica was promoted; joining it", "address", join.Addr)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.join, p.status = join, PromotionStatus{State: PromotionRunning, Step: StepStarting, Report: &join.Report}
	close(p.restored)
	return true
}

func (p *Promotion) expectJoin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.announced = time.Now()
}

func (p *Promotion) expectsJoin(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return now.Sub(p.announced) < joinSoonFor
}

// Join returns where the promoted cluster is if another broker was promoted, else nil.
func (p *Promotion) Join() *offline.Join {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.join
}

// Restored returns a channel that is closed when the promoted cluster is ready to replace the read
// replica. Status has the report then.
func (p *Promotion) Restored() <-chan struct{} { return p.restored }

// Starting notes that this broker is the result of a promote, and does not serve clients yet.
func (p *Promotion) Starting() { p.set(PromotionStatus{State: PromotionRunning, Step: StepStarting}) }

// Done follows Starting when the broker serves clients.
func (p *Promotion) Done(report *offline.PromoteReport) {
	p.set(PromotionStatus{State: PromotionDone, Report: report})
}

// Status returns how far the promote is.
func (p *Promotion) Status() PromotionStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

func (p *Promotion) set(s PromotionStatus) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.status = s
}
