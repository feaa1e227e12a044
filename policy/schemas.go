package policy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema/serde"
)

const (
	// askWithin limits one request to the registry. After a failure, the topic sends none for downFor.
	askWithin, downFor = 3 * time.Second, 500 * time.Millisecond
	// asksMax limits the requests for one batch. Any bytes that begin with zero look like a schema id.
	asksMax = 2 * faultsMax
	// heldBytesMax limits the answers that a batch keeps in memory, with their compiled schemas. Each
	// counts for entryBytes more.
	heldBytesMax, entryBytes = 16 << 20, 400
)

const (
	errNoID      = violationError("does not name a schema")
	errNoMessage = violationError("does not name a message of its schema")
	errAmbiguous = violationError("has schema headers that differ")
	errUnknown   = violationError("names a schema that the registry does not have")
)

// errRegistry has no details, because these can have the id, which is a part of the record.
var errRegistry = fmt.Errorf("%w: the schema registry does not answer", logio.ErrNotChecked)

// subjectName is the name of a subject in parts, so that a record needs no memory for it.
type subjectName struct{ first, dash, second string }

func (s subjectName) String() string { return s.first + s.dash + s.second }

// typedPayload is a key or value with what is needed to decode it.
type typedPayload struct {
	name       serde.Ref
	serde.Type // zero for plain JSON
	// prefix has the bytes before data, which name the schema and the message.
	prefix, data []byte
}

// registryQuery asks for a schema, or whether a subject has it.
type registryQuery struct {
	name    serde.Ref
	subject subjectName // zero for the schema itself
}

// registryAnswer is what the registry has said.
type registryAnswer struct {
	schema *serde.Schema
	err    error
}

// schemaResolver asks the registry for what the cache lacks, and bridges its outages.
type schemaResolver struct {
	registry serde.Registry
	cache    *serde.Cache
	now      func() time.Time
}

// get answers a question for a policy. asks counts the requests of the caller's batch.
func (s *schemaResolver) get(ctx context.Context, p *Policy, q registryQuery, asks *int) registryAnswer {
	// Policies share compiled schemas with other features, but trust only the answers to their own
	// requests. An id may have changed its schema since another feature asked, and a mask with the old
	// schema would store the secret.
	key, subject := serde.CacheKey{Ref: q.name, Query: "policy"}, q.subject.String()
	if subject != "" {
		key.Query = "/subjects?subject=" + url.QueryEscape(subject)
	}
	old, cached, fresh := s.cache.Get(key)
	until := p.registryDownUntil.Load()
	down := until != nil && s.now().Before(*until)
	if fresh || cached && (down || *asks >= asksMax) {
		return registryAnswer{schema: old.Schema}
	}
	if down {
		return registryAnswer{err: errRegistry}
	}
	if *asks++; *asks > asksMax {
		return registryAnswer{err: fmt.Errorf("%w: the batch names too many schemas that the broker has not read yet", logio.ErrNotChecked)}
	}
	if a, ok := s.ask(ctx, key, subject); ok {
		return a
	}
	if ctx.Err() == nil {
		next := s.now().Add(downFor)
		p.registryDownUntil.Store(&next)
	}
	if !cached {
		return registryAnswer{err: errRegistry}
	}
	// Producers with known schemas go on while the registry is away. The old answer counts as fresh
	// again, or each batch would wait for a request that times out.
	s.cache.Put(key, old, serde.FreshFor)
	return registryAnswer{schema: old.Schema}
}

// ask sends a question to the registry, and updates the cache. It returns false if there is no
// answer.
func (s *schemaResolver) ask(ctx context.Context, key serde.CacheKey, subject string) (_ registryAnswer, ok bool) {
	ctx, stop := context.WithTimeout(ctx, askWithin)
	defer stop()
	if subject == "" {
		found, err := s.cache.Load(ctx, s.registry, key.Ref)
		if errors.Is(err, serde.ErrNoSchema) {
			s.cache.Remove(key)
			return registryAnswer{err: errUnknown}, true
		}
		if err == nil {
			s.cache.Put(key, serde.CacheEntry{Schema: found}, serde.FreshFor)
		}
		return registryAnswer{schema: found}, err == nil
	}
	got, err := s.registry(ctx, key.Ref.Path()+key.Query)
	var subjects []string
	switch {
	case err != nil || got.Again || got.Status >= http.StatusInternalServerError:
		return registryAnswer{}, false
	case got.Status != http.StatusOK:
		err = errUnknown
	case json.Unmarshal(got.Body, &subjects) != nil || !slices.Contains(subjects, subject):
		err = violationError(fmt.Sprintf("names a schema that is not registered under the subject %.300s", subject))
	default:
		s.cache.Put(key, serde.CacheEntry{}, serde.FreshFor)
		return registryAnswer{}, true
	}
	s.cache.Remove(key)
	return registryAnswer{err: err}, true
}

// batchSchemas remembers the answers for one batch, so that its records take no lock. Only here
// is a "no" remembered.
type batchSchemas struct {
	all   *schemaResolver
	known map[registryQuery]registryAnswer
	held  int
	asks  int
	// newest is the schema of the last answer. It is compiled after get, so the next miss counts it.
	newest *serde.Schema

	policy *Policy
	access SchemaAccess
}

func (b *batchSchemas) get(ctx context.Context, q registryQuery) registryAnswer {
	a, ok := b.known[q]
	if !ok {
		a = b.all.get(ctx, b.policy, q, &b.asks)
		if b.held += entryBytes + b.newest.MemoryBytes(); b.known == nil || b.held > heldBytesMax {
			b.known, b.held = map[registryQuery]registryAnswer{}, entryBytes
		}
		b.known[q], b.newest = a, a.schema
	}
	return a
}

// registered returns nil if a subject has a schema.
func (b *batchSchemas) registered(ctx context.Context, name serde.Ref, subject subjectName) error {
	return b.get(ctx, registryQuery{name, subject}).err
}

// checkAccess returns nil if the producer may name a schema. The refusal is the same whether or not
// the schema exists.
func (b *batchSchemas) checkAccess(ctx context.Context, name serde.Ref, headerName string) error {
	if b.access != TopicSchemas {
		return nil
	}
	subject := subjectName{first: b.policy.topic, second: "-value"}
	if headerName == serde.KeyHeader {
		subject.second = "-key"
	}
	err := b.registered(ctx, name, subject)
	if _, refused := errors.AsType[violationError](err); refused {
		return violationError("names a schema that is not registered under the subject " + subject.String() +
			"; for other schemas, a user who may create or configure the topic needs Read on the topic _schemas")
	}
	return err
}

// identify finds the schema and the payload of a key or value. headers are those of its record, and
// headerName is serde.KeyHeader or serde.ValueHeader.
func (b *batchSchemas) identify(ctx context.Context, whole serde.Encoded, headers []record.Header, headerName string) (e typedPayload, err error) {
	if !whole.HasSchema() {
		return typedPayload{data: whole.Data}, nil
	}
	// Some deserializers read the first header and others the last, so no check of either would hold.
	if whole.Header != nil {
		for _, h := range headers {
			if h.Key == headerName && !bytes.Equal(h.Value, whole.Header) {
				return e, errAmbiguous
			}
		}
	}
	var named bool
	if e.name, named = whole.Ref(); !named {
		return e, errNoID
	}
	if err = b.checkAccess(ctx, e.name, headerName); err != nil {
		return e, err
	}
	a := b.get(ctx, registryQuery{name: e.name})
	if a.err != nil {
		return e, a.err
	}
	var indexes serde.MessageIndexes
	if indexes, e.data, err = whole.Payload(a.schema.Language); err != nil {
		return e, errNoMessage
	}
	if e.Type, err = a.schema.TypeInTurn(ctx, indexes); errors.Is(err, serde.ErrNoMessage) {
		return e, errNoMessage
	} else if errors.Is(err, serde.ErrNoTurn) {
		return e, fmt.Errorf("%w: %w", logio.ErrNotChecked, err)
	} else if err != nil {
		return e, violationError("names a schema that is invalid, or larger than 1 MiB")
	}
	e.prefix = whole.Data[:len(whole.Data)-len(e.data)]
	return e, nil
}
