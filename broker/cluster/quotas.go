package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"tidewater/security/quota"
)

// quotasMax limits the entities with quotas, which every broker has in memory.
const quotasMax = 50_000

const kindAlterQuotas = 22

var quotaTable = table[quota.Entity, quota.Limits]{
	tableInfo: tableInfo{letter: 'q', title: "client quotas",
		commands: map[uint64]func() Command{kindAlterQuotas: func() Command { return &AlterQuotas{} }}},
	rows: func(v *View) *map[quota.Entity]quota.Limits { return &v.quotas },
	key: keyCodec[quota.Entity]{
		append: func(b []byte, e quota.Entity) []byte { return append(b, marshal(e)...) },
		parse: func(key string) (e quota.Entity) {
			_ = unmarshal([]byte(key), &e) // append has written it
			return e
		},
	},
	codec:    codec[quota.Entity, quota.Limits]{encodeQuota, decodeQuota},
	onChange: func(v *View) { v.quotaLookup = &quotaLookup{} },
}

// QuotaChange sets quotas of one entity and removes others.
type QuotaChange struct {
	Entity quota.Entity `cbor:"1,keyasint,omitempty"`
	Limits []QuotaLimit `cbor:"2,keyasint,omitempty"` // by kind, each once
}

// QuotaLimit is one quota of an entity; 0 a second removes it.
type QuotaLimit struct {
	Kind      quota.Kind `cbor:"1,keyasint,omitempty"`
	PerSecond float64    `cbor:"2,keyasint,omitempty"`
}

// Validate returns an error for an impossible change.
func (q *QuotaChange) Validate() error {
	if err := q.Entity.Check(); err != nil {
		return err
	}
	for i, l := range q.Limits {
		if i > 0 && l.Kind <= q.Limits[i-1].Kind {
			return fmt.Errorf("%w: %s is there more than once", quota.ErrInvalid, l.Kind)
		}
		if err := q.Entity.Has(l.Kind); err != nil {
			return err
		}
		if l.PerSecond == 0 {
			continue
		}
		if err := l.Kind.Check(l.PerSecond); err != nil {
			return err
		}
	}
	return nil
}

// AlterQuotas sets and removes quotas, all or none.
func (c *Controller) AlterQuotas(ctx context.Context, changes []QuotaChange, validateOnly bool) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		entities := len(p.v.quotas)
		for i := range changes {
			if err := changes[i].Validate(); err != nil {
				return nil, fmt.Errorf("%w: %w", ErrInvalidRequest, err)
			}
			if _, known := p.v.quotas[changes[i].Entity]; !known {
				entities++
			}
		}
		if err := p.checkCount(entities, quotasMax, "entities with quotas"); err != nil {
			return nil, err
		}
		return &AlterQuotas{Changes: changes}, nil
	})
	return err
}

// quotaLookup caches the Table of a view. It is built when it is first needed.
type quotaLookup struct {
	once sync.Once
	made *quota.Table
}

// Quotas returns the client quotas, nil if there are none. All views return the same Table until a
// quota changes.
func (v *View) Quotas() *quota.Table {
	if len(v.quotas) == 0 {
		return nil
	}
	v.quotaLookup.once.Do(func() { v.quotaLookup.made = quota.NewTable(v.quotas) })
	return v.quotaLookup.made
}

// AlterQuotas sets and removes client quotas.
type AlterQuotas struct {
	Changes []QuotaChange `cbor:"1,keyasint,omitempty"`
}

func (a *AlterQuotas) kind() uint64 { return kindAlterQuotas }

func (a *AlterQuotas) apply(s *state) (any, error) {
	for _, q := range a.Changes {
		s.alterQuota(q)
	}
	return nil, nil
}

func (s *state) alterQuota(q QuotaChange) {
	limits := s.v.quotas[q.Entity]
	for _, l := range q.Limits {
		limits[l.Kind] = l.PerSecond
	}
	if limits == (quota.Limits{}) {
		quotaTable.remove(s, q.Entity)
	} else {
		quotaTable.put(s, q.Entity, limits)
	}
}

// quotaOf returns the quotas of an entity, as the change that sets them.
func quotaOf(e quota.Entity, limits quota.Limits) QuotaChange {
	q := QuotaChange{Entity: e}
	for k, perSecond := range limits {
		if perSecond > 0 {
			q.Limits = append(q.Limits, QuotaLimit{quota.Kind(k), perSecond})
		}
	}
	return q
}

// UnmarshalCBOR implements cbor.Unmarshaler. It refuses limits that the state cannot hold.
func (q *QuotaChange) UnmarshalCBOR(b []byte) error {
	type fields QuotaChange // without this method
	if err := decoder.Unmarshal(b, (*fields)(q)); err != nil {
		return err
	}
	for i, l := range q.Limits {
		if l.Kind >= quota.Kinds || i > 0 && l.Kind <= q.Limits[i-1].Kind {
			return errors.New("the kinds of quotas are unknown, or not sorted")
		}
		if l.PerSecond < 0 || math.IsNaN(l.PerSecond) || math.IsInf(l.PerSecond, 0) {
			return errors.New("a quota is negative or not finite")
		}
	}
	return nil
}

func encodeQuota(e quota.Entity, limits quota.Limits) []byte { return encode(quotaOf(e, limits)) }

func decodeQuota(b []byte) (e quota.Entity, limits quota.Limits, err error) {
	q, err := decode[QuotaChange](b)
	if err != nil {
		return e, limits, err
	}
	if len(q.Limits) == 0 || slices.ContainsFunc(q.Limits, func(l QuotaLimit) bool { return l.PerSecond == 0 }) {
		return e, limits, fmt.Errorf("%w: a stored quota has no limit", ErrFormat)
	}
	for _, l := range q.Limits {
		limits[l.Kind] = l.PerSecond
	}
	return q.Entity, limits, nil
}
