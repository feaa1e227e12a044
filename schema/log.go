package schema

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/rate"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema/language"
)

// Topic has all data of the registry. Clients may read it.
const Topic = "_schemas"

// readBytes is how much of the log is read at a time.
const readBytes = 1 << 20

// writeBytes is the size at which a change continues in another batch.
const writeBytes = 1 << 20

// readersMax is the number of turns of Registry.reading.
const readersMax = 2

// Log is the partition of the topic, on the broker that leads it.
type Log interface {
	Append(r logio.AppendRequest)
	Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error)
	Offsets() (logio.Offsets, error)
}

// errUnsure means that the outcome of a change is unknown. Only Repeatable requests are sent again.
var errUnsure = errors.New("the change may or may not have been applied")

// Config configures a Registry.
type Config struct {
	// Log returns the topic's partition, nil while there is no topic. Create creates the topic.
	Log    func() (Log, error)
	Create func(ctx context.Context) error
	// Incarnation is the cluster's incarnation: 1 unless the cluster was restored.
	Incarnation uint64
	Now         func() time.Time
	Logger      *slog.Logger
	// Memory has the pool for the stored schemas.
	Memory *memory.Budget
	// Try gets each text that is not stored, and each comparison, first. nil means no trials.
	Try TryFunc
	// Link returns the name of a link whose registry this one follows, or "". It may be nil.
	Link func() string
}

// Registry answers requests on the broker that leads the topic. It is safe for concurrent use.
type Registry struct {
	cfg       Config
	languages map[language.Name]language.Parser
	api       *http.ServeMux
	// reading has the turns at parsing, comparing and encoding. This work takes much memory, and
	// nothing can interrupt it. A client gets one turn, so a slow schema leaves one for the others.
	reading *fair.Capped
	// writing has one turn. It is held during an append. unsure gets the result of an append for
	// which nobody waited; nil if there is none.
	writing *fair.Capped
	unsure  chan logio.AppendResult
	quota   writeQuota   // used with writing held
	turn    *fair.Capped // one turn: held by users of the fields below

	stateBytes atomic.Int64 // state.bytes for the metric, which reads it without turn
	scattered  atomic.Bool  // see defragment

	log   Log // from which state was read
	epoch record.LeaderEpoch
	next  record.Offset
	state *state
	// ours maps schemas as other registries write them to this registry's own form.
	ours map[contentHash]contentHash
	// incarnation is the one in which the newest id was assigned.
	incarnation uint64
}

// New returns a Registry that has read nothing yet.
func New(cfg Config) *Registry {
	r := &Registry{cfg: cfg, languages: Languages(), reading: fair.NewTurns(readersMax, 1), writing: fair.NewTurns(1, 1),
		turn: fair.NewTurns(1, 1), ours: map[contentHash]contentHash{}, state: newState(cfg.Memory.Size(memory.Schemas))}
	r.quota = writeQuota{bytes: r.state.bytesLimit(), users: map[string]rate.Bucket{}}
	cfg.Memory.Track(memory.Schemas, r.stateBytes.Load)
	cfg.Memory.OnFragmented(r.defragment)
	r.api = r.routes()
	return r
}

// take waits until the client of ctx (fair.WithClient) has one of turns. Only one request of each
// client waits in their common queue.
func take(ctx context.Context, turns *fair.Capped) (free func(), err error) {
	// Reserve grants a free turn also after ctx has ended.
	if ctx.Err() == nil {
		if turn := turns.Reserve(ctx, fair.ClientOf(ctx), 1); turn != nil {
			return turn.Release, nil
		}
	}
	return nil, fmt.Errorf("wait for other requests: %w", ctx.Err())
}

// look calls fn with a state that includes all committed records.
func (r *Registry) look(ctx context.Context, fn func(s *state) error) error {
	return r.lookLoaded(ctx, func(s *state) error {
		if s.incomplete != nil {
			return s.incomplete
		}
		return fn(s)
	})
}

// lookLoaded is look for a search whose result also holds if the state is incomplete. A failure
// does not hold then: the schema may be one of those that are not loaded.
func (r *Registry) lookLoaded(ctx context.Context, fn func(s *state) error) error {
	ctx = logio.WithArrival(ctx, logio.Arrival{At: time.Now(), Wait: logio.ConfirmationWait})
	waiter := ctx
	if ctx.Value(writingKey{}) != nil {
		// All changes wait for this one, so it must not queue behind the reads of its own user.
		waiter = fair.WithClient(ctx, fair.Client{User: "the writer"})
	}
	free, err := take(waiter, r.turn)
	if err != nil {
		return err
	}
	defer free()
	if err := r.catchUp(ctx); err != nil {
		return fmt.Errorf("read %s: %w", Topic, err)
	}
	r.stateBytes.Store(r.state.bytes)
	if err = fn(r.state); err != nil && r.state.incomplete != nil {
		return r.state.incomplete
	}
	return err
}

// catchUp applies the committed records that the state lacks. The caller holds turn.
func (r *Registry) catchUp(ctx context.Context) error {
	log, err := r.cfg.Log()
	if err != nil {
		return err
	}
	if log == nil { // it was deleted, or never existed
		r.log, r.next, r.state, r.incarnation = nil, 0, newState(r.state.bytesMax), 1
		return nil
	}
	o, err := logio.AwaitOffsets(ctx, log)
	if err != nil {
		return err
	}
	r.epoch = o.Epoch
	if log != r.log || r.next < o.LogStart {
		r.log, r.next, r.state, r.incarnation = log, o.LogStart, newState(r.state.bytesMax), 1
	}
	var of logReplay // with its own memory: a batch may be large
	var load fair.SharedLoad
	defer func() {
		if of.passed > 0 {
			r.cfg.Logger.Warn("skipped invalid schema registry records", "topic", Topic, "count", of.passed, "first_offset", int64(of.first), "error", of.why)
		}
	}()
	for r.next < o.HighWatermark {
		res, err := log.Read(ctx, logio.ReadRequest{Offset: r.next, BytesMax: readBytes, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return err
		}
		if res.Size() == 0 {
			return fmt.Errorf("nothing at offset %d below the high watermark %d", r.next, o.HighWatermark)
		}
		for b, err := range record.Batches(res.Batches...) {
			if err != nil {
				return err
			}
			r.batch(&of, b)
			r.moveIfScattered()
			load.Next()
		}
	}
	return r.state.identifyNew(ctx, &load)
}

// logReplay reads records for catchUp and counts the invalid ones, which are skipped as in other
// registries. catchUp logs them in one line, because other clients can write any number of them.
type logReplay struct {
	record.Reader
	passed int
	first  record.Offset
	why    error
}

func (r *logReplay) pass(at record.Offset, why error) {
	if r.passed++; r.passed == 1 {
		r.first, r.why = at, why
	}
}

func (r *Registry) batch(of *logReplay, b record.Batch) {
	if b.NextOffset() <= r.next {
		return
	}
	if !b.Control() && b.RecordCount() > 0 {
		for one := range of.Records(b) {
			before := r.state.newestID
			if err := r.state.take(one.Key, one.Value, one.Headers...); err != nil {
				of.pass(one.Offset, err)
			}
			for _, h := range one.Headers {
				// Only an id after the gap counts. A mount or an import may have added a lower one.
				n, err := strconv.ParseUint(string(h.Value), 10, 64)
				if err == nil && h.Key == incarnationHeader && n <= r.cfg.Incarnation && r.state.newestID >= r.idAfter(before, n) {
					r.incarnation = max(r.incarnation, n)
				}
			}
		}
		if err := of.Err(); err != nil {
			of.pass(b.BaseOffset(), err)
		}
	}
	r.next = b.NextOffset()
}

// incarnationHeader is a header of records that were written since a restore. It has the
// incarnation of the cluster.
const incarnationHeader = "tidewater.incarnation"

// lost is the maximum number of assigned ids that a restored log may lack. A restore may have
// records whose schemas it lacks. A restore to a past time lacks all later schemas.
const lost = 100_000

// newID returns an id that was never used. The caller holds turn.
func (r *Registry) newID() int { return r.idAfter(r.state.newestID, r.cfg.Incarnation) }

// idAfter returns the id that an incarnation assigns after the newest one.
func (r *Registry) idAfter(newest int, incarnation uint64) int {
	// Each incarnation since the newest id may have assigned some, even if this one does not descend
	// from it. Near the end of the ids, the gap would leave none for new schemas.
	gap := (incarnation - min(r.incarnation, incarnation)) * lost
	return newest + 1 + int(min(gap, uint64(idMax-newest)/2))
}

// writingKey marks the context of the holder of Registry.writing.
type writingKey struct{}

// toWrite takes the lock writing, and creates the topic if there is none. It waits until an earlier
// append is either in the log or lost, because a change has to be based on it. The caller uses the
// returned context while it holds the lock.
func (r *Registry) toWrite(ctx context.Context) (_ context.Context, free func(), err error) {
	if free, err = take(ctx, r.writing); err != nil {
		return nil, nil, err
	}
	if r.unsure != nil {
		select {
		case <-r.unsure:
			r.unsure = nil
		case <-ctx.Done():
			free()
			return nil, nil, fmt.Errorf("wait for an earlier change: %w", ctx.Err())
		}
	}
	log, err := r.cfg.Log()
	if err == nil && log == nil {
		err = r.cfg.Create(ctx)
	}
	if err != nil {
		free()
		return nil, nil, fmt.Errorf("create %s: %w", Topic, err)
	}
	return context.WithValue(ctx, writingKey{}, true), free, nil
}

// write appends changes that were decided in a leader epoch, and waits until they are committed.
// Only changes of up to writeBytes are atomic. If needsSpace is set, a lack of disk space or the
// user's quota refuses them. The caller holds writing.
func (r *Registry) write(ctx context.Context, epoch record.LeaderEpoch, needsSpace bool, changes ...pendingRecord) error {
	log, err := r.cfg.Log()
	if err == nil && log == nil {
		err = logio.ErrNotAvailable // it was just deleted
	}
	if err != nil {
		return fmt.Errorf("write to %s: %w", Topic, err)
	}
	user := fair.ClientOf(ctx).User
	if err := r.quota.check(r.cfg.Now(), user); err != nil && needsSpace {
		return err
	}
	var headers []record.Header
	if r.cfg.Incarnation > 1 {
		headers = []record.Header{{Key: incarnationHeader, Value: strconv.AppendUint(nil, r.cfg.Incarnation, 10)}}
	}
	var b record.Builder
	size, cost := 0, 0
	for i, c := range changes {
		key, value, own, err := c.encode()
		if err != nil {
			return err
		}
		b.Add(r.cfg.Now().UnixMilli(), key, value, append(own, headers...)...)
		if size, cost = size+len(key)+len(value), cost+len(key)+weight(value); size >= writeBytes || i == len(changes)-1 {
			err := r.appendBatch(ctx, log, epoch, needsSpace, &b)
			if err == nil || r.unsure != nil { // a client that leaves early must pay, too
				r.quota.charge(r.cfg.Now(), user, cost)
			}
			if err != nil {
				return err
			}
			b, size, cost = record.Builder{}, 0, 0
		}
	}
	return nil
}

// deletes reports whether a record belongs to the deletion of a subject, or to a permanent one.
// The soft deletion of one version does not count, because it repeats the schema.
func (c pendingRecord) deletes() bool {
	switch c.value.(type) {
	case deletion, newestID:
		return true
	}
	return false
}

// appendBatch appends one batch, and waits until it is committed. The caller holds writing.
func (r *Registry) appendBatch(ctx context.Context, log Log, epoch record.LeaderEpoch, needsSpace bool, b *record.Builder) error {
	batch, err := b.Build(0)
	if err != nil {
		return err
	}
	done := make(chan logio.AppendResult, 1)
	log.Append(logio.AppendRequest{Batch: batch, Acks: logio.AcksAll, Internal: true, Epoch: epoch, NeedsSpace: needsSpace, Client: fair.ClientOf(ctx),
		Done: func(a logio.AppendResult) { done <- a }})
	select {
	case a := <-done:
		if errors.Is(a.Err, logio.ErrReadOnly) {
			return a.Err // refused before anything was written
		}
		if a.Err != nil {
			return fmt.Errorf("%w: %w", errUnsure, a.Err)
		}
		return nil
	case <-ctx.Done():
		r.unsure = done
		return fmt.Errorf("%w: %w", errUnsure, ctx.Err())
	}
}
