package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Coordinator serves the transactional ids whose partition of __transaction_state this broker
// leads. All methods are safe for concurrent use, except that Step has one caller at a time: Run or
// the simulation.
type Coordinator struct {
	cfg Config
	ids *fair.StorageLimit
	// All ids share one lock. Without turns, a client would get it once for each of its connections.
	turns *fair.Capped
	*coordinator.Runtime[*core]
}

// IDsBytes returns what counts against Config.IDsBytesMax.
func (c *Coordinator) IDsBytes() int64 { return c.ids.Used() }

// stepEvery is how long Run sleeps at most.
const stepEvery = 10 * time.Minute

// turnsMax and turnsPerClient limit the requests that hold the lock, or wait for it.
const turnsMax, turnsPerClient = 64, 2

// Open makes a Coordinator that leads nothing.
func Open(cfg Config) (*Coordinator, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.fill()
	ids := fair.NewStorageLimit(cfg.IDsBytesMax)
	ids.Exhausted = cfg.Exhausted
	markers := &markerQueues{clients: map[fair.Client]*markerQueue{}}
	c := &Coordinator{cfg: cfg, ids: ids, turns: fair.NewTurns(turnsMax, turnsPerClient)}
	memory := newMarkerMemory(&c.cfg)
	c.Runtime = coordinator.New(coordinator.Config[*core]{
		What: "transactions", Partitions: cfg.Partitions, StepEvery: stepEvery, LoadBytes: cfg.LoadBytes,
		LogRecords: cfg.LogRecords, Now: cfg.Now, Log: cfg.Log,
		New: func(partition int32, epoch record.LeaderEpoch) *core {
			k := newCore(&c.cfg, ids, int32(epoch))
			k.markers, k.memory = markers, memory
			if cfg.Past != nil && partition >= 0 {
				k.load.past = cfg.Past(partition)
			}
			return k
		},
	})
	return c, nil
}

// writeCode returns the code for the client after a write. NOT_COORDINATOR also tells the core that
// the record may or may not be in the log (core.write). After the other errors it is not there.
func writeCode(err error) int16 {
	switch {
	case err == nil:
		return 0
	// The log refused these before it appended anything.
	case errors.Is(err, logio.ErrBusy), errors.Is(err, logio.ErrNotEnoughReplicas):
		return kerr.CoordinatorNotAvailable.Code
	case errors.Is(err, logio.ErrTooLarge):
		return kerr.MessageTooLarge.Code
	}
	return kerr.NotCoordinator.Code
}

// Do answers one of the requests InitProducerId (with a transactional id),
// AddPartitionsToTxn, AddOffsetsToTxn, EndTxn, DescribeTransactions
// (kmsg types, Version set) and ListRequest of a client; the error is the context's
// or that of Config.ProducerID.
func (c *Coordinator) Do(ctx context.Context, from fair.Client, req kmsg.Request) (kmsg.Response, error) {
	fresh, err := c.freshID(ctx, req)
	if err != nil {
		return nil, err
	}
	// A verification needs a confirmed leader (addOne). A leader asks about one transaction at a time.
	arrived := c.cfg.Now()
	if r, ok := req.(*kmsg.AddPartitionsToTxnRequest); ok && len(r.Transactions) > 0 && r.Transactions[0].VerifyOnly {
		c.AwaitLeader(logio.WithArrival(ctx, logio.Arrival{At: arrived, Wait: logio.ConfirmationWait}), r.Transactions[0].TransactionalID)
	}
	return coordinator.Wait(ctx, func(done func(kmsg.Response)) {
		submit := func() { c.submit(from, req, arrived, fresh, done) }
		if _, lists := req.(ListRequest); lists {
			submit() // its pattern could keep a turn for seconds, and the Kafka server has turns for lists
			return
		}
		// A leader that asks for a producer names that client only in ctx.
		c.turns.Do(ctx, cmp.Or(from, fair.ClientOf(ctx)), submit)
	})
}

// Submit is Do for a caller that does not wait: unless there is an error, done is
// called exactly once, maybe before Submit returns. It must not block.
func (c *Coordinator) Submit(ctx context.Context, from fair.Client, req kmsg.Request, done func(kmsg.Response)) error {
	fresh, err := c.freshID(ctx, req)
	if err == nil {
		c.submit(from, req, time.Time{}, fresh, done)
	}
	return err
}

// freshID returns an unused producer id if the request will need one, else -1. A producer id may
// take a round trip to the controller, and a core must not wait. So freshID looks at the core
// first, and submit uses the core again afterwards. The core checks that an id is there if it needs
// one.
func (c *Coordinator) freshID(ctx context.Context, req kmsg.Request) (int64, error) {
	if !c.wantsID(req) {
		return -1, nil
	}
	return c.cfg.ProducerID(ctx)
}

func (c *Coordinator) wantsID(req kmsg.Request) (wants bool) {
	switch r := req.(type) {
	case *kmsg.InitProducerIDRequest:
		c.With(*r.TransactionalID, func(k *core) { wants = k.blocked(*r.TransactionalID) == 0 && k.wantsID(*r.TransactionalID) })
	case *kmsg.EndTxnRequest:
		c.With(r.TransactionalID, func(k *core) { wants = k.wantsIDToEnd(r) })
	}
	return wants
}

func (c *Coordinator) submit(from fair.Client, req kmsg.Request, arrived time.Time, fresh int64, done func(kmsg.Response)) {
	now := c.cfg.Now()
	switch r := req.(type) {
	case *kmsg.InitProducerIDRequest:
		c.With(*r.TransactionalID, func(k *core) { k.initProducer(now, from, r, fresh, done) })
	case *kmsg.EndTxnRequest:
		c.With(r.TransactionalID, func(k *core) {
			k.attribute(k.txns[r.TransactionalID], from)
			k.end(now, r, fresh, done)
		})
	case *kmsg.AddPartitionsToTxnRequest:
		c.addPartitions(now, arrived, from, r, done)
	case *kmsg.AddOffsetsToTxnRequest:
		c.addOffsets(now, from, r, done)
	case *kmsg.DescribeTransactionsRequest:
		c.describe(r, done)
	case ListRequest:
		c.list(now, r, done)
	default:
		panic(fmt.Sprintf("transaction coordinator is given a %T", req))
	}
}
