package policy

import (
	"fmt"
	"sync/atomic"
	"time"

	"tidewater/internal/guard"
	"tidewater/internal/topicconfig"
)

// Policy is the compiled policy of one topic. It is safe for concurrent use.
type Policy struct {
	topic string
	cfg   topicconfig.Policy
	rules []*rule
	masks []mask
	// starts has a cursor at the start of each mask's path.
	starts []pathCursor
	// decodes is set if a check needs the fields of values.
	decodes bool

	key, value, payload, mask, limit check
	records                          atomic.Int64

	counters       []maskCounters // for each mask
	maskedValues   atomic.Int64
	keySchemaAsked atomic.Pointer[time.Time]

	// registryDownUntil ends the pause after a failed request to the registry. Each topic has its own,
	// because a user can make its own requests fail.
	registryDownUntil atomic.Pointer[time.Time]
}

// check is one reason to refuse or count a record.
type check struct {
	name       string // in errors and metrics
	enforced   bool
	violations atomic.Int64
}

// Compile returns the policy of a topic, or a topicconfig.Fault.
func Compile(topic string, cfg topicconfig.Policy) (*Policy, error) {
	enforced := !cfg.CountOnly
	p := &Policy{
		topic: topic, cfg: cfg, decodes: cfg.Payload || len(cfg.Masks) > 0,
		key: check{name: "key schema", enforced: enforced}, value: check{name: "value schema", enforced: enforced},
		payload: check{name: "payload", enforced: enforced}, mask: check{name: "mask", enforced: true},
		limit: check{name: "limit", enforced: cfg.Refuses()},
	}
	add := func(property, kind string, rules []topicconfig.Rule, enforced bool) error {
		for _, r := range rules {
			var compiled *program
			err := guard.Call(func() (err error) { compiled, err = compileRule(r.Expression); return err })
			if err != nil {
				return topicconfig.Fault{Name: property, Reason: fmt.Sprintf("rule %s: %v", r.Name, err)}
			}
			p.rules = append(p.rules, &rule{check: check{name: kind + r.Name, enforced: enforced}, text: r.Expression})
			p.decodes = p.decodes || compiled.readsValue
		}
		return nil
	}
	if err := add(topicconfig.PolicyRules, "rule ", cfg.Rules, enforced); err != nil {
		return nil, err
	}
	if err := add(topicconfig.PolicyTrialRules, "trial rule ", cfg.TrialRules, false); err != nil {
		return nil, err
	}
	for i, m := range cfg.Masks {
		p.masks = append(p.masks, compileMask(i, m))
		p.starts = append(p.starts, pathCursor{mask: uint16(i)})
	}
	p.counters = make([]maskCounters, len(p.masks))
	return p, nil
}

// Records returns how many records the policy was applied to.
func (p *Policy) Records() int64 { return p.records.Load() }

// Violations is how many records have failed one check.
type Violations struct {
	Check   string
	Refused bool // otherwise the check only counts
	Count   int64
}

// Violations returns the checks that records have failed.
func (p *Policy) Violations() (all []Violations) {
	checks := []*check{&p.key, &p.value, &p.payload, &p.mask, &p.limit}
	for _, r := range p.rules {
		checks = append(checks, &r.check)
	}
	for _, c := range checks {
		if n := c.violations.Load(); n > 0 {
			all = append(all, Violations{c.name, c.enforced, n})
		}
	}
	return all
}

// violationError says why a record fails a check. It never has a part of the record.
type violationError string

func (f violationError) Error() string { return string(f) }
