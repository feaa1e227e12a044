package transform

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/security/auth"
	"tidewater/transform/api"
	"tidewater/transform/guest"
	"tidewater/transform/trial"
)

const (
	// testTimeout limits a test, which has one of the broker's processes.
	testTimeout = 30 * time.Second
	// testPausesMax is how long the throttle may pause a test. A person waits for it, so an endless
	// loop ends then, long before its limit of CPU time.
	testPausesMax = 5 * time.Second
	// A test has up to testRecordsMax records, from the first testPartitionsMax partitions that
	// have any.
	testRecordsMax, testPartitionsMax = 100, 32
	// testBytesMax limits its input, and its answer.
	testBytesMax = 4 << 20
)

// withCode starts packed code without the right to write schemas, and calls use. It sets
// program.Code. The caller first waits for its turn, because code takes much memory.
func (c *caller) withCode(ctx context.Context, turns *fair.Capped, as *client, program *guest.Program, packed []byte,
	use func(context.Context, *trial.Trial) error,
) (err error) {
	turn := turns.Reserve(ctx, c.fairClient(), 1)
	defer turn.Release()
	if turn == nil {
		return fmt.Errorf("wait for other calls that run code: %w", ctx.Err())
	}
	if program.Code, err = api.Unpack(packed); err != nil {
		return err
	}
	if err := program.Check(); err != nil {
		return err
	}
	ctx, release, err := c.s.slots.acquire(ctx, waiter{user: c.who.Principal, call: true}, guest.ProcessBytes(program))
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("start the transform: %w", err)
	}
	if err != nil {
		return fmt.Errorf("all processes for transforms are busy; try again, or raise the brokers' memory: %w", err)
	}
	defer release()
	defer func() { err = whyEnded(ctx, err) }()
	started, err := trial.Start(ctx, program, as.readSchemas, guest.Host{Throttle: c.throttle(), Unsealed: c.s.noteUnsealed})
	if err != nil {
		return &fatalError{"the code does not start", printable(err.Error(), detailBytesMax)}
	}
	defer started.Close()
	return use(ctx, started)
}

// throttle returns guest.Host.Throttle for a call. A deploy has none: it only starts the code once,
// and must accept all code that starts within its limit.
func (c *caller) throttle() func(context.Context, time.Duration) error {
	if c.req.Verb != api.Test {
		return nil
	}
	var paused time.Duration
	return func(ctx context.Context, used time.Duration) error {
		began := time.Now()
		defer func() { paused += time.Since(began) }()
		return c.s.throttle.pause(ctx, c.who.Principal, used, func() error {
			if paused+time.Since(began) > testPausesMax {
				return errors.New("the code is too slow for a test on a broker, which throttles all your slow code together: " +
					"look for an endless loop, use fewer records, or test on a file")
			}
			return nil
		})
	}
}

// test checks the caller's right to run code, runs a test, and records it.
func (c *caller) test(ctx context.Context, actor auditlog.Actor) (err error) {
	z := c.s.cfg.Authorizer
	done, refusal := c.s.cfg.Audit.Admit(ctx, auditlog.Change{Actor: actor, Operator: z.Administers(&c.who), Patience: callPatience})
	if refusal != nil {
		return refusal
	}
	defer done()
	var program guest.Program
	if z.MayRunCode(&c.who) {
		err = c.runTest(ctx, &program)
	} else {
		err = denied("%s may not run code on a broker: test on a file, with --records. "+
			"Or an administrator allows it with 'tidewater acl allow %[1]s --transform NAME'", c.who.Principal)
	}
	event := auditlog.Event{Actor: actor, Action: "transform.test", Resource: auditlog.Resource{Type: "transform"}}
	if program.Code != nil {
		event.Details = auditlog.Details{"input": program.Input, "sha256": hex.EncodeToString([]byte(digest(program.Code)))}
		if err != nil {
			err = partialError{err} // the code may have run, so the event must not be counted away like a refusal
		}
	}
	c.s.record(event, err)
	return err
}

// runTest runs code on the newest records of a topic. It sets program to what it runs.
func (c *caller) runTest(ctx context.Context, program *guest.Program) error {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	d := c.req.Deployment
	if d == nil || c.req.Count < 1 || c.req.Count > testRecordsMax {
		return fmt.Errorf("a test needs code, and a count of 1 to %d records", testRecordsMax)
	}
	if err := cluster.CheckTopicName(d.Input); err != nil {
		return err
	}
	if !c.s.allows(&c.who, auth.Read, d.Input) {
		return denied("%s lacks the right to read topic %s", c.who.Principal, d.Input)
	}
	topic := c.s.cfg.Controller.View().TopicByName(d.Input)
	if topic == nil {
		return fmt.Errorf("%w: %s (see 'tidewater topic list')", cluster.ErrUnknownTopic, d.Input)
	}
	*program = guest.Program{Input: d.Input, Outputs: d.Outputs, Env: d.Env, MemoryBytes: d.MemoryBytes, CacheDir: c.s.cfg.CacheDir}
	err := c.withCode(ctx, c.s.tests, c.client, program, d.Code, func(ctx context.Context, t *trial.Trial) error {
		records, err := c.newest(ctx, topic)
		for room := testBytesMax; err == nil && len(records) > 0 && room > 0; records = records[1:] {
			var tried api.TrialResult
			if tried, err = t.Run(ctx, records[0]); err == nil {
				c.resp.Tried = append(c.resp.Tried, within(tried, &room))
			}
		}
		return err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the test took longer than %s: use fewer records, or test on a file", testTimeout)
	}
	return err
}

// within subtracts the size of a result from room, and omits the outputs that do not fit.
func within(t api.TrialResult, room *int) api.TrialResult {
	t.Failure, *room = printable(t.Failure, detailBytesMax), *room-sizeOf(t.Input)
	for _, line := range t.Printed {
		*room -= lineOverhead + len(line)
	}
	for i, out := range t.Outputs {
		if *room -= sizeOf(out); *room < 0 {
			t.Outputs, t.Omitted = t.Outputs[:i], len(t.Outputs)-i
			break
		}
	}
	return t
}

// sizeOf returns about the bytes of a record in an answer.
func sizeOf(r api.Record) int {
	return len(r.Topic) + lineOverhead*(2+len(r.Headers)) + recordBytes(&guest.Record{Key: r.Key, Value: r.Value, Headers: r.Headers})
}

// newest returns the newest committed records of a topic, oldest first.
func (c *caller) newest(ctx context.Context, topic *cluster.Topic) (records []api.Record, _ error) {
	ref := topic.Ref()
	ends, err := c.listOffsets(ctx, ref, api.Latest, len(topic.Partitions))
	if err != nil {
		return nil, err
	}
	starts, err := c.listOffsets(ctx, ref, api.Earliest, len(ends))
	if err != nil {
		return nil, err
	}
	for p, read := int32(0), 0; int(p) < len(ends) && read < testPartitionsMax; p++ {
		// Each record may be followed by the marker of its transaction, which takes an offset, too.
		from := max(ends[p].next-2*record.Offset(c.req.Count), starts[p].next)
		if from >= ends[p].next {
			continue
		}
		read++
		in, err := c.readInput(ctx, c.s.cfg.Leader(topic, p), ref, p, from, time.Now().Add(testTimeout))
		if err != nil {
			return nil, err
		}
		for _, r := range in.records {
			if in.damage == "" && len(r.Headers) <= testRecordsMax && recordBytes(&r) < testBytesMax {
				records = append(records, copyOf(r, topic.Name, p))
			}
		}
		in.release()
		slices.SortStableFunc(records, func(a, b api.Record) int { return cmp.Compare(a.TimestampMs, b.TimestampMs) })
		first := len(records)
		for room := testBytesMax; first > 0 && len(records)-first < c.req.Count && room > 0; room -= sizeOf(records[first]) {
			first--
		}
		records = slices.Delete(records, 0, first)
	}
	if len(records) == 0 {
		return nil, fmt.Errorf("topic %s has no recent records: produce some, or test on a file", topic.Name)
	}
	return records, nil
}

// copyOf returns a record that does not keep its whole batch in memory.
func copyOf(r guest.Record, topic string, partition int32) api.Record {
	out := api.Record{Topic: topic, Partition: partition, Offset: r.Offset, TimestampMs: r.Timestamp, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, guest.Header{Key: h.Key, Value: bytes.Clone(h.Value)})
	}
	return out
}
