package format

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"runtime"
	"strconv"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/loop"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

const (
	// latestFor is how long the latest version of a subject is used without asking again.
	latestFor = time.Second
	// asksMax limits the requests to the registry that are in progress. askPause bridges an election.
	asksMax, askPause = 4, 100 * time.Millisecond
	// busyClientsMax is how many clients can convert values at full speed at once.
	busyClientsMax = 4
	// Libraries build a tree of up to 250 times the size of a value. So each client encodes only
	// largeValuesMax values above largeValueBytes at once, however many processors there are.
	largeValueBytes, largeValuesMax = 32 << 10, 2
)

// Registry sends a request of the schema registry's API, and checks no rights.
type Registry func(ctx context.Context, method, path string, body []byte) (schema.Answer, error)

// Schemas gives clients the schemas of the registry. As on the registry's own port, they need Read
// on the topic _schemas, and Write to register one.
type Schemas struct {
	registry   Registry
	cache      *serde.Cache
	try        schema.TryFunc
	authorizer *auth.Authorizer
	audit      *auditlog.Log
	memory     *memory.Budget
	asks, work *fair.Capped
	large      *fair.Capped // taken before work
	held       heldSchemas
}

// NewSchemas returns the schemas of a registry. try, authorizer, audit and pools may be nil.
func NewSchemas(registry Registry, cache *serde.Cache, try schema.TryFunc, authorizer *auth.Authorizer, audit *auditlog.Log, pools *memory.Budget) *Schemas {
	// One value can take long, so each client gets half of the processors, and the Go scheduler shares
	// these.
	own := int64(max(runtime.GOMAXPROCS(0)/2, 1))
	return &Schemas{
		registry: registry, cache: cache, try: try, authorizer: authorizer, audit: audit, memory: pools,
		asks: fair.NewTurns(asksMax, asksMax/2), work: fair.NewTurns(busyClientsMax*own, own),
		large: fair.NewTurns(busyClientsMax*largeValuesMax, largeValuesMax),
		held:  heldSchemas{bytesMax: heldBytesMax, uses: map[schemaHold]schemaUse{}, bytes: map[fair.Owner]int{}},
	}
}

// SchemaSelector is how a request names a schema: by ID, by Text, or by its Version in the subject.
// Without any of them it is the subject's latest.
type SchemaSelector struct {
	// Format may be empty, except with Text. The schema then decides.
	Format      Format
	ID, Version int32
	Text        string
	// Subject is the subject, or with ByRecord what precedes the name of the schema's record in it.
	Subject  string
	ByRecord bool
}

// Encoder returns the encoder for a schema. It registers a Text that the subject lacks. The caller
// calls Release.
func (s *Schemas) Encoder(ctx context.Context, who *auth.Client, c SchemaSelector) (*Encoder, error) {
	if err := s.allowReading(who); err != nil {
		return nil, err
	}
	e := &Encoder{ID: c.ID, schemas: s, memory: s.memory, who: who}
	var err error
	if c.ID == 0 {
		var found serde.CacheEntry
		if e.Subject, found, err = s.findInSubject(ctx, who, c); err != nil {
			return nil, err
		}
		e.ID, e.Version = found.ID, found.Version
	}
	if e.schema, err = s.lookUp(ctx, who, serde.Ref{ID: e.ID}); err != nil {
		return nil, err
	}
	if e.Format = formatOf[e.schema.Language]; c.Format != "" && c.Format != e.Format {
		return nil, fault.New(fault.BadSchema, "schema %d has the format %s, not %s", e.ID, e.Format, c.Format)
	}
	if e.held, err = s.held.hold(who, e.schema); err != nil {
		return nil, err
	}
	if e.typ, err = s.compile(ctx, who, e.held); err != nil {
		e.Release()
		return nil, err
	}
	return e, nil
}

// Release frees the encoder's schema. Only the exported fields stay valid. e may be nil.
func (e *Encoder) Release() {
	if e != nil && e.held.schema != nil {
		e.schemas.held.release(e.held)
		e.held, e.schema, e.typ = schemaHold{}, nil, serde.Type{}
	}
}

func (s *Schemas) may(who *auth.Client, o auth.Operation, topic string) bool {
	return s.authorizer == nil || s.authorizer.Allows(s.authorizer.Rules(), who, o, auth.Topic, topic)
}

func (s *Schemas) allowReading(who *auth.Client) error {
	if !s.may(who, auth.Read, schema.Topic) {
		return fault.New(fault.Denied, "%s needs an ACL for the operation Read on the topic %s, where schemas are", who.Principal, schema.Topic)
	}
	return nil
}

func (s *Schemas) allowRegistering(who *auth.Client, subject string) error {
	change := schema.Change{Subject: subject, Registers: true}
	if lacks := change.Lacks(func(o auth.Operation, topic string) bool { return s.may(who, o, topic) }); lacks != "" {
		return fault.New(fault.Denied, "%s needs an ACL for %s", who.Principal, lacks)
	}
	return nil
}

var formatOf = map[language.Name]Format{language.Avro: Avro, language.JSON: JSONSchema, language.Protobuf: Protobuf}

func (f Format) language() language.Name {
	return map[Format]language.Name{Avro: language.Avro, JSONSchema: language.JSON, Protobuf: language.Protobuf}[f]
}

// queryKey returns a key of a fixed size for a question whose parts a client has chosen.
func queryKey(parts ...any) serde.CacheKey {
	h := sha256.New()
	fmt.Fprintf(h, "%q", parts)
	return serde.CacheKey{Query: "proxy " + string(h.Sum(nil))}
}

// findInSubject returns the subject of a schema, and its id and version there.
func (s *Schemas) findInSubject(ctx context.Context, who *auth.Client, c SchemaSelector) (subject string, found serde.CacheEntry, err error) {
	if !c.ByRecord {
		found, err = s.version(ctx, who, c.Subject, c)
		return c.Subject, found, err
	}
	if c.Text == "" {
		return "", found, fault.New(fault.BadSchema, "a subject by the name of the record needs schema or schema_id")
	}
	key := queryKey(c.Format, c.Text)
	text, cached, _ := s.cache.Get(key) // the meaning of a text does not age
	if !cached {
		if text.Schema, err = s.admit(ctx, who, schema.Sources{Language: c.Format.language(), Text: c.Text}); err != nil {
			return "", found, err
		}
	}
	held, err := s.held.hold(who, text.Schema)
	if err != nil {
		return "", found, err
	}
	defer s.held.release(held)
	t, err := s.compile(ctx, who, held)
	if err != nil {
		return "", found, err
	}
	if t.RecordName() == "" {
		return "", found, fault.New(fault.BadSchema, "the schema has no name for its record")
	}
	subject = c.Subject + t.RecordName()
	// Cache the text only once the registry has it. Otherwise a client could evict the schemas that
	// policies need during an outage of the registry.
	if found, err = s.version(ctx, who, subject, c); err == nil && !cached {
		s.cache.Put(key, text, serde.FreshFor)
	}
	return subject, found, err
}

// admit returns the schema for a client's text, if the text passes a trial.
func (s *Schemas) admit(ctx context.Context, who *auth.Client, from schema.Sources) (*serde.Schema, error) {
	given := serde.NewSchema(from, serde.SchemaBytesMax)
	if s.try == nil || given.TooLarge != nil {
		return given, nil
	}
	switch err := s.try(fair.WithClient(ctx, limits.ClientOf(who)), schema.Trial{Sources: from}); {
	case errors.As(err, new(*schema.Error)):
		return nil, fault.New(fault.BadSchema, "%v", err)
	case err != nil:
		return nil, fault.New(fault.Unavailable, "%v; try again", err)
	}
	return given, nil
}

// version finds the id and version of a schema in its subject.
func (s *Schemas) version(ctx context.Context, who *auth.Client, subject string, c SchemaSelector) (serde.CacheEntry, error) {
	var found struct{ ID, Version int32 }
	path, keep := "/subjects/"+url.PathEscape(subject), serde.FreshFor
	if c.Text == "" {
		which := strconv.Itoa(int(c.Version))
		if c.Version == 0 {
			which, keep = "latest", latestFor
		}
		return s.cached(queryKey(subject, which), keep, func() (serde.CacheEntry, error) {
			_, err := s.ask(ctx, who, http.MethodGet, path+"/versions/"+which, nil, &found)
			return serde.CacheEntry{ID: found.ID, Version: found.Version}, err
		})
	}
	if len(c.Text) > serde.SchemaBytesMax {
		return serde.CacheEntry{}, fault.New(fault.BadSchema, "the schema has more than %d bytes", serde.SchemaBytesMax)
	}
	return s.cached(queryKey(subject, c.Format, c.Text), keep, func() (serde.CacheEntry, error) {
		body, _ := json.Marshal(map[string]any{"schemaType": c.Format.language(), "schema": c.Text}) // these are strings
		// A schema that the subject has already needs no right to write.
		status, err := s.ask(ctx, who, http.MethodPost, path, body, &found)
		if status == http.StatusNotFound {
			if err = s.register(ctx, who, subject, path+"/versions", body); err == nil {
				_, err = s.ask(ctx, who, http.MethodPost, path, body, &found)
			}
		}
		return serde.CacheEntry{ID: found.ID, Version: found.Version}, err
	})
}

// register adds a schema to a subject, with an event in the audit log.
func (s *Schemas) register(ctx context.Context, who *auth.Client, subject, path string, body []byte) error {
	from, _ := netip.ParseAddr(who.Host) // the server has written it
	actor := auditlog.Actor{Principal: string(who.Principal), Address: from, Interface: auditlog.Proxy}
	done, refusal := s.audit.Admit(ctx, auditlog.Change{Actor: actor, Patience: time.Second})
	if refusal != nil {
		e := fault.New(fault.TooMany, "%v", refusal)
		e.RetryAfter = refusal.RetryAfter
		return e
	}
	defer done()
	var answer struct{ ID int32 }
	err := s.allowRegistering(who, subject)
	if err == nil {
		_, err = s.ask(ctx, who, http.MethodPost, path, body, &answer)
	}
	e := auditlog.Event{Actor: actor, Action: "subject.register-schema", Resource: auditlog.Resource{Type: "subject", Name: subject}}
	switch {
	case err == nil:
		e.Outcome, e.Details = auditlog.Success, auditlog.Details{"id": answer.ID}
	case fault.Of(err).Code == fault.Denied:
		e.Outcome, e.Error = auditlog.Denied, err.Error()
	case fault.Temporary(err):
		e.Outcome, e.Error = auditlog.Unknown, err.Error()
	default:
		e.Outcome, e.Error = auditlog.Failed, err.Error()
	}
	s.audit.Record(e)
	return err
}

// send sends a request to the registry until it has an answer. Any status but 200 is an error.
func (s *Schemas) send(ctx context.Context, who *auth.Client, method, path string, body []byte) (schema.Answer, error) {
	done, err := limits.Turn(ctx, s.asks, who)
	if err != nil {
		return schema.Answer{}, err
	}
	defer done()
	ctx = fair.WithClient(ctx, limits.ClientOf(who))
	a, err := s.registry(ctx, method, path, body)
	for (err != nil || a.Again) && loop.Sleep(ctx, askPause) == nil {
		a, err = s.registry(ctx, method, path, body)
	}
	switch {
	case err != nil || a.Again || a.Status >= http.StatusInternalServerError:
		return schema.Answer{}, fault.New(fault.Unavailable, "the schema registry does not answer; try again")
	case a.Status != http.StatusOK:
		return a, fault.New(fault.BadSchema, "the schema registry answers with status %d: %s", a.Status, a.Message())
	}
	return a, nil
}

// ask sends a request, and decodes the answer into out.
func (s *Schemas) ask(ctx context.Context, who *auth.Client, method, path string, body []byte, out any) (status int, _ error) {
	a, err := s.send(ctx, who, method, path, body)
	if err != nil {
		return a.Status, err
	}
	return a.Status, json.Unmarshal(a.Body, out)
}

// cached returns what load returns, or has returned within keep.
func (s *Schemas) cached(key serde.CacheKey, keep time.Duration, load func() (serde.CacheEntry, error)) (serde.CacheEntry, error) {
	if e, _, fresh := s.cache.Get(key); fresh {
		return e, nil
	}
	e, err := load()
	if err == nil {
		s.cache.Put(key, e, keep)
	}
	return e, err
}

// lookUp returns a schema of the registry. It checks the client's rights first, because the cache
// has the schemas of all clients.
func (s *Schemas) lookUp(ctx context.Context, who *auth.Client, ref serde.Ref) (*serde.Schema, error) {
	if err := s.allowReading(who); err != nil {
		return nil, err
	}
	return s.cache.Lookup(ctx, func(ctx context.Context, path string) (schema.Answer, error) {
		return s.send(ctx, who, http.MethodGet, path, nil)
	}, ref)
}

// compile returns the type of the values that the proxy writes with a schema. The first call for a
// schema can take long, so it waits for the client's turn.
func (s *Schemas) compile(ctx context.Context, who *auth.Client, of schemaHold) (serde.Type, error) {
	done, err := limits.Turn(ctx, s.work, who)
	if err != nil {
		return serde.Type{}, err
	}
	defer done()
	if err := s.held.update(of, 0); err != nil { // other schemas have grown during the wait
		return serde.Type{}, err
	}
	t, err := of.schema.TypeInTurn(fair.WithClient(ctx, limits.ClientOf(who)), nil)
	_ = s.held.update(of, 0) // the memory is taken already
	if errors.Is(err, serde.ErrNoTurn) {
		return t, fault.New(fault.Unavailable, "%v", err)
	}
	if err != nil {
		return t, fault.New(fault.BadSchema, "the schema is invalid: %v", err)
	}
	return t, nil
}
