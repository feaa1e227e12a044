package policy

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"
	"time"

	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema/serde"
	"tidewater/security/keyring"
)

const (
	// bodyBytesMax limits the decompressed records of a batch.
	bodyBytesMax = record.PromptBytes
	// growthBytesMax limits what masks add to them.
	growthBytesMax = 8 << 20
	// A compressed body is first expected to grow by ratioUsual, and to have at least bodyBytesLeast.
	ratioUsual, bodyBytesLeast = 16, 64 << 10
	// memoryFactor estimates the memory for a byte of the body: the body, a copy of one value, its
	// nodes, and the masked value and body.
	memoryFactor = 6
	// unreservedBytes estimates what even a small batch can take outside the pool: the nodes of a
	// value, the headers and lists of a rule, and the copies of what masks add.
	unreservedBytes = 64 << 20
	// workTimeMax limits the time for one batch, with its waits for the schema registry.
	workTimeMax = 10 * time.Second
	// faultsMax is how many records a refusal names.
	faultsMax = 100
	// keptBytesMax is the largest body whose buffers are used again.
	keptBytesMax = 2 << 20
)

// ErrNoKey means that a policy hashes, and the broker lacks its key.
var ErrNoKey = errors.New("the key for hashes is missing")

var (
	errLarge  = tooLarge(fmt.Sprintf("the topic's policy takes at most %d bytes of decompressed records; send smaller batches", bodyBytesMax))
	errGrowth = tooLarge(fmt.Sprintf("the topic's masks add more than %d bytes to this batch; send smaller batches", growthBytesMax))
	errSlow   = tooLarge(fmt.Sprintf("the topic's policy needs more than %s for this batch; send smaller batches", workTimeMax))
	errPanic  = fmt.Errorf("%w: the topic's policy failed because of a fault in Tidewater; the broker's log has the stack", logio.ErrInvalidRecord)
)

// tooLarge is a logio.ErrTooLarge with a text of its own.
type tooLarge string

func (e tooLarge) Error() string { return string(e) }
func (e tooLarge) Unwrap() error { return logio.ErrTooLarge }

// Config is what a Checker needs.
type Config struct {
	Registry serde.Registry
	// Schemas caches the answers of Registry.
	Schemas *serde.Cache
	// Memory has the pool for the estimated memory of all batches in work.
	Memory *memory.Budget
	Now    func() time.Time
	// Panicked gets the stack of a panic. The panic's value may quote a record, and is dropped.
	Panicked func(stack []byte)
}

// Checker applies policies to batches. It is safe for concurrent use.
type Checker struct {
	cfg      Config
	schemas  *schemaResolver
	programs *programCache
	memory   *fair.Limit
	works    sync.Pool
	// turns limits how many batches of one client are in work. All clients together have no limit: one
	// record can take seconds, and the Go scheduler shares the processors in the meantime.
	turns *fair.Capped
	// userTurns limits the batches of a user at all addresses, and so their unreservedBytes.
	userTurns *fair.Capped
}

// NewChecker returns a Checker.
func NewChecker(cfg Config) *Checker {
	programs := newPrograms(programsBytesMax)
	cfg.Memory.Track(memory.CompiledRules, programs.known.Bytes)
	cfg.Memory.Shrinkable(memory.CompiledRules, programs.resize)
	cfg.Memory.OnFragmented(programs.known.Clear)
	// Usual batches fit into Own, and never wait for memory.
	pool := cfg.Memory.Limit(memory.Policies, fair.Config{Own: memoryFactor * 4 * bodyBytesLeast, Overdraft: true})
	perUser := max(pool.Max()/unreservedBytes, 2)
	// One address always leaves a turn to the other addresses of its user.
	perAddress := min(int64(max(runtime.GOMAXPROCS(0)/2, 1)), perUser-1)
	return &Checker{
		cfg: cfg, schemas: &schemaResolver{registry: cfg.Registry, cache: cfg.Schemas, now: cfg.Now},
		programs: programs, memory: pool, turns: fair.NewTurns(math.MaxInt32, perAddress), userTurns: fair.NewTurns(math.MaxInt32, perUser),
		works: sync.Pool{New: func() any { return &batchProcessor{decoder: decoder{memory: cfg.Memory}} }},
	}
}

// Request is a batch that has passed record.Batch.Check.
type Request struct {
	Batch  record.Batch
	Client fair.Client
	Keys   *keyring.Ring // nil if the broker has none
	// Replay leaves a field as it is if it is a hash that was made with one of Keys. The caller has
	// checked the client's right to that.
	Replay bool
	Access SchemaAccess
}

// SchemaAccess limits what a producer learns about the registry, which the broker reads with its
// own rights.
type SchemaAccess int

const (
	// AllSchemas is for a producer that may read the registry.
	AllSchemas SchemaAccess = iota
	// HiddenNames is for other producers. Refusals leave out the names of records.
	HiddenNames
	// TopicSchemas is for those among them that can choose the policy, and so probe for fields.
	// Their records can name only the schemas of the subjects TOPIC-key and TOPIC-value.
	TopicSchemas
)

// Apply returns the batch to store: r.Batch itself, or a new one if the policy has masks. Otherwise
// the error is one of these:
//
//   - logio.ErrInvalidRecord, as a *logio.BatchError if records have failed checks
//   - logio.ErrTooLarge
//   - logio.ErrNotChecked: the client should send the batch again
//   - ErrNoKey
func (c *Checker) Apply(ctx context.Context, p *Policy, r Request) (out record.Batch, err error) {
	masker, err := newMasker(p, r.Keys, r.Replay)
	if err != nil {
		return nil, err
	}
	err = guard.Call(func() (err error) {
		guard.OnNewStack(func() { out, err = c.inTurn(ctx, p, r, masker) }) // the caller serves a connection
		return err
	})
	if panicked := (*guard.PanicError)(nil); errors.As(err, &panicked) {
		c.cfg.Panicked(panicked.Stack)
		err = errPanic
	}
	if errors.Is(err, logio.ErrTooLarge) {
		p.limit.violations.Add(int64(r.Batch.RecordCount()))
	}
	if !p.cfg.Refuses() {
		return r.Batch, nil
	}
	return out, err
}

// inTurn waits for the client's turn and for memory, and applies the policy.
func (c *Checker) inTurn(ctx context.Context, p *Policy, r Request, masker *masker) (record.Batch, error) {
	// The instances of an application have one user, and each needs turns of its own.
	turn := c.turns.Reserve(ctx, fair.Client{User: r.Client.User + " at " + r.Client.Address.String()}, 1)
	if turn == nil {
		return nil, fmt.Errorf("%w: %w", logio.ErrNotChecked, ctx.Err())
	}
	defer turn.Release()
	userTurn := c.userTurns.Reserve(ctx, r.Client, 1)
	if userTurn == nil {
		return nil, fmt.Errorf("%w: %w", logio.ErrNotChecked, ctx.Err())
	}
	defer userTurn.Release()
	var memory fair.Share
	c.memory.Join(&memory, r.Client)
	defer memory.Leave()
	w, err := c.open(ctx, r.Batch, &memory)
	if err != nil {
		return nil, err
	}
	size := len(w.reader.Body())

	// Users take turns at compiling schemas. Without logins, topics do.
	compiler := r.Client
	if compiler.User == "" {
		compiler.User = "topic " + p.topic
	}
	limited, stop := context.WithTimeout(fair.WithClient(ctx, compiler), workTimeMax)
	defer stop()
	w.begin(limited, p, c.schemas, masker)
	w.schemas.access = r.Access
	var out record.Batch
	if w.programs, err = c.programs.appendAll(limited, w.programs[:0], p.rules); err == nil {
		out, err = w.batch(r.Batch)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		err = fmt.Errorf("%w: %w", logio.ErrNotChecked, ctx.Err())
	case err != nil && limited.Err() != nil && !errors.Is(err, logio.ErrNotChecked):
		err = errSlow
	}
	if w.end(); max(size, cap(w.body), cap(w.decoder.out)) <= keptBytesMax {
		c.works.Put(w)
	}
	return out, err
}

// open reserves memory for a batch, and decompresses it. It keeps no buffer while it waits.
func (c *Checker) open(ctx context.Context, b record.Batch, memory *fair.Share) (*batchProcessor, error) {
	size := len(b) - record.HeaderBytes
	if size > bodyBytesMax {
		return nil, errLarge
	}
	if b.Codec() != record.None {
		size = min(max(ratioUsual*size, bodyBytesLeast), bodyBytesMax)
	}
	for {
		need := int64(memoryFactor * max(size, 1))
		if n, _ := memory.Take(ctx, need, need); n == 0 {
			return nil, fmt.Errorf("%w: %w", logio.ErrNotChecked, ctx.Err())
		}
		w := c.works.Get().(*batchProcessor)
		switch err := w.reader.Reset(b, size); {
		case err == nil:
			return w, nil
		case !errors.Is(err, record.ErrLarge):
			return nil, errUnreadable
		case size == bodyBytesMax:
			return nil, errLarge
		}
		if w.reader.Release(); size <= keptBytesMax {
			c.works.Put(w)
		}
		// Two batches that held memory while they waited for more could wait for each other.
		memory.Add(-need)
		size = min(ratioUsual*size, bodyBytesMax)
	}
}

var errUnreadable = fmt.Errorf("%w: the records cannot be read", logio.ErrInvalidRecord)

// batch applies the policy to the records of the open batch.
func (w *batchProcessor) batch(b record.Batch) (record.Batch, error) {
	var refusal logio.BatchError
	seen, size := int32(0), len(w.reader.Body())
	defer func() { w.policy.records.Add(int64(seen)) }()
	for raw := w.reader.Body(); len(refusal.Records) < faultsMax && w.reader.Next(); raw = w.reader.Body() {
		raw = raw[:len(raw)-len(w.reader.Body())]
		r := w.reader.Record()
		w.record(r)
		if w.retry != nil {
			return nil, w.retry
		}
		if err := w.ctx.Err(); err != nil {
			return nil, err
		}
		switch {
		case w.fault != "":
			refusal.Records, refusal.Reasons = append(refusal.Records, seen), append(refusal.Reasons, w.fault)
		case w.masker == nil:
		case r.Value == nil:
			w.body = append(w.body, raw...)
		default:
			w.body = record.AppendWithValue(w.body, raw, w.masked)
		}
		if seen++; len(w.body) > size+growthBytesMax {
			return nil, errGrowth
		}
	}
	switch {
	case w.reader.Err() != nil:
		return nil, errUnreadable
	case len(refusal.Records) > 0:
		refusal.Err = fmt.Errorf("%w: the policy of topic %s refuses record %d of the batch: %s",
			logio.ErrInvalidRecord, w.policy.topic, refusal.Records[0], refusal.Reasons[0])
		return nil, &refusal
	case w.masker == nil:
		return b, nil
	}
	w.masker.publish(w.policy, w.schemas.all.now)
	return b.WithBody(w.body, b.Codec())
}
