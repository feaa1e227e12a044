package cluster

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"sync"

	"tidewater/internal/wire"
	"tidewater/security/quota"
)

// quotasMax limits the entities with quotas, which every broker has in memory.
const quotasMax = 50_000

const kindAlterQuotas = 22

var quotaTable = table[quota.Entity, quota.Limits]{
	about: about{letter: 'q', title: "client quotas",
		commands: map[uint64]func() Command{kindAlterQuotas: func() Command { return &AlterQuotas{} }}},
	rows: func(v *View) *map[quota.Entity]quota.Limits { return &v.quotas },
	key: keyCodec[quota.Entity]{
		append: appendEntity,
		parse:  func(key string) quota.Entity { return decodeEntity(newCursor([]byte(key))) },
	},
	version:  5,
	codec:    codec[quota.Entity, quota.Limits]{appendQuota, decodeQuota},
	onChange: func(v *View) { v.quotaLookup = &quotaLookup{} },
}

// QuotaChange sets quotas of one entity and removes others.
type QuotaChange struct {
	Entity quota.Entity
	Limits []QuotaLimit // by kind, each once
}

// QuotaLimit is one quota of an entity; 0 a second removes it.
type QuotaLimit struct {
	Kind      quota.Kind
	PerSecond float64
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
type AlterQuotas struct{ Changes []QuotaChange }

func (a *AlterQuotas) kind() uint64             { return kindAlterQuotas }
func (a *AlterQuotas) version() byte            { return 5 }
func (a *AlterQuotas) appendTo(p []byte) []byte { return appendList(p, a.Changes, appendQuotaChange) }
func (a *AlterQuotas) decode(c *cursor)         { a.Changes = list(c, decodeQuotaChange) }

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

func appendEntity(b []byte, e quota.Entity) []byte {
	for _, n := range [...]quota.Name{e.User, e.ClientID, e.IP} {
		b = wire.AppendBytes(append(b, byte(n.Match)), n.Text)
	}
	return b
}

func decodeEntity(c *cursor) (e quota.Entity) {
	for _, n := range [...]*quota.Name{&e.User, &e.ClientID, &e.IP} {
		n.Match, n.Text = quota.Match(c.Uint8()), c.string()
	}
	return e
}

func appendQuotaChange(b []byte, q QuotaChange) []byte {
	return appendList(appendEntity(b, q.Entity), q.Limits, func(b []byte, l QuotaLimit) []byte {
		return binary.BigEndian.AppendUint64(append(b, byte(l.Kind)), math.Float64bits(l.PerSecond))
	})
}

func decodeQuotaChange(c *cursor) QuotaChange {
	q := QuotaChange{Entity: decodeEntity(c), Limits: list(c, func(c *cursor) QuotaLimit {
		return QuotaLimit{quota.Kind(c.Uint8()), c.float()}
	})}
	for i, l := range q.Limits {
		if l.Kind >= quota.Kinds || i > 0 && l.Kind <= q.Limits[i-1].Kind {
			c.Fail("unknown kind of quota, or not sorted")
			return QuotaChange{}
		}
	}
	return q
}

// float reads 8 bytes, big-endian, of a finite number that is not negative.
func (c *cursor) float() float64 {
	bits := c.Uint64()
	if bits >= math.Float64bits(math.Inf(1)) { // also negative numbers
		c.Fail("number is negative or not finite")
		return 0
	}
	return math.Float64frombits(bits)
}

func appendQuota(b []byte, e quota.Entity, limits quota.Limits) []byte {
	return appendQuotaChange(b, quotaOf(e, limits))
}

// decodeQuota reads a stored value.
func decodeQuota(c *cursor) (e quota.Entity, limits quota.Limits) {
	q := decodeQuotaChange(c)
	if len(q.Limits) == 0 || slices.ContainsFunc(q.Limits, func(l QuotaLimit) bool { return l.PerSecond == 0 }) {
		c.Fail("no quota")
		return e, limits
	}
	for _, l := range q.Limits {
		limits[l.Kind] = l.PerSecond
	}
	return q.Entity, limits
}
