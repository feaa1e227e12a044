package policies

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/policy"
	"tidewater/schema/serde"
	"tidewater/security/keyring"
)

// RefreshEvery is the pause between calls of Refresh, and of ReachFloors.
const RefreshEvery = time.Second

// Config is what the policies need of their broker.
type Config struct {
	Settings
	Node       int32
	Controller *cluster.Controller
	Registry   serde.Registry
	Schemas    *serde.Cache
	Replicas   *replicas.Set
	// Admit is replicas.Dirs.Admit.
	Admit func(c fair.Client, node int32)
	// Network reaches the other brokers; nil in a cluster of one.
	Network rpc.Network
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	Log    *slog.Logger
}

// Policies applies the policies of all topics. It is safe for concurrent use.
type Policies struct {
	cfg     Config
	checker *policy.Checker
	keys    atomic.Pointer[keyring.Ring]
	rounds  *fair.Capped // the turns of users in Await

	mu     sync.Mutex
	topics map[record.TopicID]*topicPolicy

	// Only Refresh uses these.
	refreshed *cluster.View
	keyFault  string // logged last
}

// topicPolicy is the policy of one topic.
type topicPolicy struct {
	of     *cluster.Topic // the last version of the topic that had this policy; Policies.mu guards it
	name   string
	parsed topicconfig.Policy
	// invalid is set if this build cannot read a property of the policy.
	invalid error

	compile  sync.Once
	compiled atomic.Pointer[policy.Policy]
	failed   atomic.Pointer[error] // why there is no compiled policy
}

// New returns the policies of a broker.
func New(cfg Config) *Policies {
	p := &Policies{cfg: cfg, topics: map[record.TopicID]*topicPolicy{}, rounds: fair.NewTurns(roundsMax, roundsPerUser)}
	p.checker = policy.NewChecker(policy.Config{Registry: cfg.Registry, Schemas: cfg.Schemas, Memory: cfg.Memory, Now: time.Now,
		Panicked: func(stack []byte) {
			cfg.Log.Error("policy panicked; please report it", "stack", string(stack))
		}})
	p.readKeys()
	return p
}

// policyOf returns the policy of a version of a topic. A policy that has not changed keeps its
// counters.
func (p *Policies) policyOf(t *cluster.Topic) *topicPolicy {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.topics[t.ID]
	if known != nil && (known.of == t || known.name == t.Name && maps.Equal(known.of.Configs, t.Configs)) {
		known.of = t
		return known
	}
	s, faults := topicconfig.Parse(t.Configs)
	if shared := p.cfg.Controller.Settings(t).Policy; shared.Equal(s.Policy) {
		s.Policy = shared // one copy is enough
	}
	now := &topicPolicy{of: t, name: t.Name, parsed: s.Policy}
	// Other settings fall back to their defaults. The default of a policy is to let everything in.
	if i := slices.IndexFunc(faults, func(f topicconfig.Fault) bool { return topicconfig.IsPolicy(f.Name) }); i >= 0 {
		now.invalid = faults[i]
		now.failed.Store(&now.invalid)
	}
	if known != nil && known.name == t.Name && known.invalid == nil && now.invalid == nil && known.parsed.Equal(now.parsed) {
		known.of = t
		return known
	}
	p.topics[t.ID] = now
	return now
}

// compiling has the turns for a topic's first batch, which compiles the rules.
var compiling = fair.NewTurns(2, 1)

// Apply implements kafka.Policies.
func (p *Policies) Apply(ctx context.Context, t *cluster.Topic, r policy.Request) (record.Batch, error) {
	one := p.policyOf(t)
	if one.invalid == nil && !one.parsed.On() {
		return r.Batch, nil
	}
	one.compile.Do(func() {
		// Other producers of the topic wait for this call, so it must not give up.
		defer compiling.Reserve(context.WithoutCancel(ctx), r.Client, 1).Release()
		if compiled, err := policy.Compile(one.name, one.parsed); err != nil {
			one.failed.Store(&err)
		} else {
			one.compiled.Store(compiled)
		}
	})
	if err := one.failed.Load(); err != nil {
		return nil, fmt.Errorf("%w: the policy of topic %s is invalid: %v", logio.ErrInvalidRecord, t.Name, *err)
	}
	r.Keys = p.keys.Load()
	name, hashKey := t.Name, one.parsed.HashKey // a waiting batch must not keep an old version of the topic
	stored, err := p.checker.Apply(ctx, one.compiled.Load(), r)
	if errors.Is(err, policy.ErrNoKey) {
		err = fmt.Errorf("%w: topic %s hashes with key %s, which is not in the policy-key-file of broker %d", err, name, hashKey, p.cfg.Node)
	}
	return stored, err
}

// Hashes implements kafka.Policies.
func (p *Policies) Hashes(t *cluster.Topic) bool { return p.policyOf(t).parsed.Hashes() }

// Refresh reads the key file again, and follows the topics of the newest view.
func (p *Policies) Refresh() {
	p.readKeys()
	v := p.cfg.Controller.View()
	if v == p.refreshed {
		return
	}
	p.refreshed = v
	for _, t := range v.Topics() {
		if topicconfig.MayHavePolicy(t.Configs) {
			p.policyOf(t) // for Problems, also if no batch comes
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	v = p.cfg.Controller.View()
	maps.DeleteFunc(p.topics, func(id record.TopicID, _ *topicPolicy) bool {
		t := v.Topic(id)
		return t == nil || !topicconfig.MayHavePolicy(t.Configs)
	})
}

func (p *Policies) readKeys() {
	keys, err := p.cfg.loadKeys()
	if err == nil {
		p.keys.Store(keys)
		p.keyFault = ""
	} else if p.keyFault != err.Error() {
		p.keyFault = err.Error()
		p.cfg.Log.Error("cannot read policy-key-file; using the keys that it had before", "error", err)
	}
}

// all returns the known policies, by the name of their topic.
func (p *Policies) all() []*topicPolicy {
	p.mu.Lock()
	all := slices.Collect(maps.Values(p.topics))
	p.mu.Unlock()
	slices.SortFunc(all, func(a, b *topicPolicy) int { return strings.Compare(a.name, b.name) })
	// For a moment, a deleted topic and a new one can have the same name.
	return slices.CompactFunc(all, func(a, b *topicPolicy) bool { return a.name == b.name })
}

// problemsMax limits the topics that Problems names.
const problemsMax = 10

// Problems returns the topics for which this broker refuses all records, and then those whose
// masks miss their purpose.
func (p *Policies) Problems() (found []problem.Problem) {
	var ofMasks []problem.Problem
	ids := p.keys.Load().IDs()
	for _, one := range p.all() {
		key := one.parsed.HashKey
		if err := one.failed.Load(); err != nil {
			found = append(found, problem.Problem{
				Cause:  fmt.Sprintf("topic %s refuses all records, because its policy is invalid: %v", one.name, *err),
				Remedy: "correct the property with 'tidewater topic alter'",
			})
		} else if one.parsed.LacksKey(ids) {
			found = append(found, problem.Problem{
				Cause:  fmt.Sprintf("topic %s refuses all records on this broker, because the key %s for its hashes is missing", one.name, key),
				Remedy: "give this broker the policy-key-file with which the topic's masks were set",
			})
		} else if compiled := one.compiled.Load(); compiled != nil && len(ofMasks) < problemsMax {
			ofMasks = append(ofMasks, maskProblems(one.name, compiled.Masks(), time.Now())...)
		}
	}
	found = append(found, ofMasks...)
	return found[:min(len(found), problemsMax)]
}

// seriesMax limits the series of each metric.
const seriesMax = 1000

// Metrics returns the counters of the policies. They begin at 0 when a topic's policy changes.
func (p *Policies) Metrics() metrics.Collector {
	each := func(read func(topic string, of *policy.Policy) []metrics.Sample) func() []metrics.Sample {
		return func() (samples []metrics.Sample) {
			for _, one := range p.all() {
				if compiled := one.compiled.Load(); compiled != nil && len(samples) < seriesMax {
					samples = append(samples, read(one.name, compiled)...)
				}
			}
			return samples
		}
	}
	return metrics.Collector{
		metrics.Counters("policy_records_total", "Records to which a topic's policy was applied, since it last changed.", "topic",
			each(func(topic string, of *policy.Policy) []metrics.Sample {
				return []metrics.Sample{metrics.Of(float64(of.Records()), topic)}
			})),
		metrics.CountersBy("policy_mask_matches_total", "Values that had the field of a mask, since the topic's policy last changed.",
			[]string{"topic", "mask"}, each(func(topic string, of *policy.Policy) (samples []metrics.Sample) {
				for _, m := range of.Masks() {
					samples = append(samples, metrics.Of(float64(m.Matches), topic, m.Path))
				}
				return samples
			})),
		metrics.CountersBy("policy_violations_total", "Records that failed a check of a topic's policy. The action is refused or counted.",
			[]string{"topic", "check", "action"}, each(func(topic string, of *policy.Policy) (samples []metrics.Sample) {
				for _, v := range of.Violations() {
					action := "counted"
					if v.Refused {
						action = "refused"
					}
					samples = append(samples, metrics.Of(float64(v.Count), topic, v.Check, action))
				}
				return samples
			})),
	}
}
