package registry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/schema/serde"
	"tidewater/schema/trial"
)

// Config is what the registry needs of its broker. The functions must be safe for concurrent use.
type Config struct {
	Node int32
	// Incarnation is the cluster's, 1 unless it was restored.
	Incarnation uint64
	// ReadReplica is set on a read replica. It has the topic from the bucket, and answers by itself.
	ReadReplica bool
	// Trials makes child processes try new schemas. The program must have called trial.Main.
	Trials bool

	// View returns the newest state of the cluster that this broker has.
	View func() *cluster.View
	// Partition returns the log of a partition that this broker has.
	Partition func(record.PartitionID) (schema.Log, error)
	// CreateTopic creates schema.Topic, with one partition. cluster.ErrTopicExists is no failure.
	CreateTopic func(context.Context) error
	// Leader returns the broker that leads partition 0 of a topic, or cluster.NoLeader.
	Leader func(*cluster.Topic) int32
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	// Network reaches the other brokers; nil in a cluster of one.
	Network rpc.Network
	Log     *slog.Logger
}

// Registry reaches the schema registry, on whichever broker it answers.
type Registry struct {
	// Cache has the compiled schemas of this broker, for tables, policies, proxy and console.
	Cache *serde.Cache
	// Try tries a schema that is not stored. It is nil without Config.Trials.
	Try schema.TryFunc

	cfg     Config
	here    *schema.Registry // answers if this broker leads the topic
	memory  *requestMemory
	turns   *fair.Capped                                                 // see askInTurn
	parsing *fair.Capped                                                 // see answer
	find    atomic.Pointer[func(ctx context.Context, path string) error] // see OnMissing
}

// New returns the registry of a broker.
func New(cfg Config) *Registry {
	r := &Registry{Cache: serde.NewCache(time.Now, serde.SchemaBytesMax), cfg: cfg, memory: newMemory(cfg.Memory),
		turns: fair.NewTurns(math.MaxInt32, turnsPerUser), parsing: fair.NewTurns(math.MaxInt32, turnsPerUser)}
	cfg.Memory.Track(memory.CompiledSchemas, r.Cache.Bytes)
	cfg.Memory.Shrinkable(memory.CompiledSchemas, r.Cache.Resize)
	cfg.Memory.OnFragmented(r.Cache.Clear)
	if cfg.Trials {
		r.Try = trial.New().Try
	}
	r.here = schema.New(schema.Config{Incarnation: cfg.Incarnation, Log: r.log, Create: r.create, Now: time.Now, Logger: cfg.Log,
		Memory: cfg.Memory, Try: r.Try, Link: r.link})
	return r
}

// topic returns the registry's topic, nil while there is none.
func (r *Registry) topic() *cluster.Topic { return r.cfg.View().TopicByName(schema.Topic) }

// log implements schema.Config.Log.
func (r *Registry) log() (schema.Log, error) {
	t := r.topic()
	if t == nil {
		return nil, nil
	}
	return r.cfg.Partition(record.PartitionID{Topic: t.ID})
}

// create implements schema.Config.Create.
func (r *Registry) create(ctx context.Context) error {
	err := r.cfg.CreateTopic(ctx)
	if errors.Is(err, cluster.ErrTopicExists) {
		return nil
	}
	return err
}

// Get returns what the registry has at a path.
func (r *Registry) Get(ctx context.Context, path string) (schema.Answer, error) {
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	return r.ask(ctx, []string{http.MethodGet, path, "", ""})
}

// Load returns a schema as the registry has it now. The caller has checked the ACLs.
func (r *Registry) Load(ctx context.Context, ref serde.Ref) (*serde.Schema, error) {
	return r.Cache.Load(ctx, r.Get, ref)
}

// Check asks whether a subject would accept a schema, and if not, why. body is the schema as the
// registry's API takes it. Nothing changes.
func (r *Registry) Check(ctx context.Context, subject string, body []byte) (schema.Answer, error) {
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	return r.ask(ctx, []string{http.MethodPost, "/compatibility/subjects/" + url.PathEscape(subject) + "/versions?verbose=true", string(body), ""})
}

// Do sends any request of the registry's API. The caller has checked the ACLs.
func (r *Registry) Do(ctx context.Context, method, path string, body []byte) (schema.Answer, error) {
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	return r.ask(ctx, []string{method, path, string(body), ""})
}

// ask sends a request to the leader of the topic. A request is its method, URI, body and header
// schema.Newer.
func (r *Registry) ask(ctx context.Context, request []string) (schema.Answer, error) {
	leader := r.cfg.Node
	if t := r.topic(); t != nil && !r.cfg.ReadReplica {
		leader = r.cfg.Leader(t)
	}
	switch leader {
	case r.cfg.Node:
		return r.answer(ctx, request)
	case cluster.NoLeader:
		return schema.Refuse(fmt.Errorf("%w: %s", logio.ErrNotLeader, schema.Topic)), nil
	}
	answer, err := rpc.Schemas.Ask(ctx, r.cfg.Network, leader, []string{request[0], appendClient(ctx, request[1]), request[2], request[3]})
	if err != nil {
		return schema.Answer{}, fmt.Errorf("ask broker %d: %w", leader, err)
	}
	return schema.Answer(answer), nil
}

// clientParameter ends the URI of a forwarded request, and names the client whose turn the request
// takes on the leader. Only the last one counts, so a client cannot choose its name.
const clientParameter = "&tidewater.client="

// appendClient adds the client of ctx to a URI.
func appendClient(ctx context.Context, uri string) string {
	if !strings.Contains(uri, "?") {
		uri += "?"
	}
	return uri + clientParameter + url.QueryEscape(fair.ClientOf(ctx).User)
}

// cutClient moves the client of appendClient from a URI to a context.
func cutClient(ctx context.Context, uri string) (context.Context, string) {
	i := strings.LastIndex(uri, clientParameter)
	if i < 0 {
		return ctx, uri
	}
	name, _ := url.QueryUnescape(uri[i+len(clientParameter):]) // a broker has escaped it
	return fair.WithClient(ctx, fair.Client{User: name}), uri[:i]
}

// answer answers a request on this broker.
func (r *Registry) answer(ctx context.Context, request []string) (schema.Answer, error) {
	switch request[0] {
	case expireMethod:
		r.Cache.Expire()
		return schema.Answer{Status: http.StatusOK}, nil
	case inventoryMethod:
		return schema.Tell(r.here.Inventory(ctx)), nil
	case exportMethod:
		return answerCall(ctx, request[2], r.here.Export), nil
	case followMethod:
		return answerCall(ctx, request[2], r.here.Follow), nil
	case carryMethod:
		return answerCall(ctx, request[2], r.here.Carry), nil
	}
	q, err := http.NewRequestWithContext(ctx, request[0], "/", strings.NewReader(request[2]))
	if err == nil {
		q.Header.Set(schema.Newer, request[3])
		q.URL, err = url.ParseRequestURI(request[1]) // as a server does: what begins with two slashes names no host
	}
	if err != nil {
		return schema.Answer{}, &schema.Error{Code: http.StatusBadRequest, Text: err.Error()}
	}
	// Such a request keeps parsed schemas while it waits, and a user can send it through each port of
	// each broker.
	if mayParse(q) && fair.HasClient(ctx) {
		turn := r.parsing.Reserve(ctx, fair.ClientOf(ctx), 1)
		if turn == nil {
			return schema.Refuse(fmt.Errorf("wait for other requests of this user: %w", ctx.Err())), nil
		}
		defer turn.Release()
	}
	a := r.doOrFind(q)
	// A permanent deletion frees ids. An import, which begins with a change of the mode, can give them
	// to other schemas.
	freesIDs := q.Method == http.MethodDelete && schema.ChangeOptionsOf(q).Permanent
	setsMode := q.Method == http.MethodPut && strings.HasPrefix(q.URL.Path, "/mode")
	if a.Status == http.StatusOK && (freesIDs || setsMode) {
		r.expireCaches(ctx)
	}
	return a, nil
}

// expireWithin limits how long a change of the registry waits for the caches of other brokers.
const expireWithin = time.Second

// expireCaches makes all brokers ask the registry before they use a cached answer again. A broker
// that misses the call uses its answers for the rest of serde.FreshFor.
func (r *Registry) expireCaches(ctx context.Context) {
	r.Cache.Expire()
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), expireWithin)
	defer stop()
	var others []int32
	for _, b := range r.cfg.View().Brokers() {
		if b.ID != r.cfg.Node && r.cfg.Network != nil {
			others = append(others, b.ID)
		}
	}
	for reply := range rpc.Schemas.AskAll(ctx, r.cfg.Network, others, []string{expireMethod, "/", "", ""}) {
		if reply.Err != nil {
			r.cfg.Log.Warn("failed to expire the schema cache of a broker", "broker", reply.Node, "error", reply.Err)
		}
	}
}

// Answer answers rpc.Schemas.
func (r *Registry) Answer(ctx context.Context, _ int32, request []string) (rpc.SchemaAnswer, error) {
	if len(request) != 4 {
		return rpc.SchemaAnswer{}, fmt.Errorf("%w: %d parts", rpc.ErrMessage, len(request))
	}
	ctx, uri := cutClient(ctx, request[1])
	a, err := r.answer(ctx, []string{request[0], uri, request[2], request[3]})
	return rpc.SchemaAnswer(a), err
}
