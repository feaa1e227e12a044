package worker

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync/atomic"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/confine"
	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/turns"
	"tidewater/schema/serde"
)

// Flag is a worker's only argument.
const Flag = "--run-table-worker"

// A worker's environment has the name of its lane, and Config.MemoryBytes.
const laneEnv, memoryEnv = "TIDEWATER_WORKER", "TIDEWATER_WORKER_MEMORY"

const (
	// A worker returns its free memory to the system when it has had no task for shrinkAfter.
	shrinkAfter = 5 * time.Second
	// roomStepBytes rounds the room, because each change of Go's memory limit stops all goroutines.
	roomStepBytes = 8 << 20
	// gcPercent is high, because little survives a task, and each collection empties pools of buffers.
	gcPercent = 300
	// roundTimeMax ends a round early on a busy machine. A table without a commit for a minute counts
	// as stalled, and would not slow its producers.
	roundTimeMax = 15 * time.Second
	// isolatedTimeMax is lower, because all tasks of a worker that has died may wait for the round.
	isolatedTimeMax = 2 * time.Second
	// replayTimeMax is low, because the broker holds memory for a replay, and checks only between its
	// tasks whether other tables wait for that.
	replayTimeMax = 2 * time.Second
)

// child is the state that the tasks of a worker share.
type child struct {
	memoryBytes int64
	roomBytes   atomic.Int64
	held        atomic.Int64 // the rows and files of all tasks
	tasks       atomic.Int64
	abandoned   abandonedTasks
	shrink      *time.Timer
	processors  *fair.Capped
	decoding    *turns.Pool
	schemas     *serde.Cache
}

// Main runs tasks and exits, if this process is a worker. Otherwise it returns. A program that uses
// a Pool calls it first in main, and a test in TestMain.
func Main() {
	if len(os.Args) != 2 || os.Args[1] != Flag {
		return
	}
	fmt.Fprintln(os.Stderr, runChild())
	os.Exit(1)
}

// runChild returns when the broker has ended.
func runChild() (err error) {
	c := &child{schemas: serde.NewCache(time.Now, serde.SchemaBytesMax), abandoned: abandonedTasks{byUser: map[string]int{}}, processors: newProcessors()}
	if c.memoryBytes, err = strconv.ParseInt(os.Getenv(memoryEnv), 10, 64); err != nil {
		return fmt.Errorf("only a broker can start a table worker: %w", err)
	}
	if err := confine.LimitMemory(addressSpaceFactor * c.memoryBytes); err != nil {
		return fmt.Errorf("limit the worker's memory: %w", err)
	}
	c.decoding = turns.NewPool(c.memoryBytes / batchesShare)
	registerValues()
	debug.SetGCPercent(gcPercent)
	c.shrink = time.AfterFunc(shrinkAfter, func() {
		if c.tasks.Load() == 0 {
			freeMemory()
		}
	})
	confine.SetNiceness(niceness)
	if os.Getenv(laneEnv) == backgroundName {
		confine.RunWhenIdle()
	}
	control, err := socketOf(os.NewFile(controlFD, "control"))
	for err == nil {
		var socket *net.UnixConn
		if socket, err = receiveSocket(control); err == nil {
			go c.serve(socket) // the broker's scheduler bounds the tasks, except for abandoned ones
		}
	}
	return fmt.Errorf("wait for a task: %w", err)
}

func freeMemory() {
	runtime.GC() // a sync.Pool keeps its content for one collection
	debug.FreeOSMemory()
}

func (c *child) setRoom(bytes int64) {
	if bytes -= bytes % roomStepBytes; c.roomBytes.Swap(bytes) != bytes {
		debug.SetMemoryLimit(heapBytes(bytes))
	}
}

// serve runs one task. If the broker closes the socket, the task ends after its present record.
func (c *child) serve(socket *net.UnixConn) {
	defer socket.Close()
	c.tasks.Add(1)
	defer c.shrink.Reset(shrinkAfter)
	defer c.tasks.Add(-1)
	t := &childTask{child: c, conn: newConn(socket), began: time.Now(), done: call{Kind: callDone, Result: &result{}}}
	err := guard.Call(t.run)
	c.held.Add(-t.held)
	if err != nil {
		t.done.Result = &result{Failure: failureOf(err)}
	}
	t.done.Bytes = int64(len(t.notes))
	t.conn.send(&t.done, t.notes)
}

// childTask is a task inside a worker.
type childTask struct {
	task
	child   *child
	conn    *conn
	turn    processorTurn
	began   time.Time
	late    *atomic.Bool // see overdue
	batches int          // the calls of proceed
	held    int64        // its part of child.held
	// done and notes are its last call.
	done  call
	notes []byte
}

func (t *childTask) run() (err error) {
	if err := t.conn.decoder.Decode(&t.task); err != nil {
		return fmt.Errorf("decode the task of a table worker: %w", err)
	}
	ctx, end := t.child.abandoned.begin(t.User, t.conn.socket)
	defer end()
	ctx, out := t.child.decoding.WithJob(ctx, func() string { return t.User }), t.done.Result
	t.turn = processorTurn{processors: t.child.processors, ctx: ctx}
	defer t.turn.pass()
	if t.turn.take(); ctx.Err() != nil {
		return ctx.Err()
	}
	overdue := func() bool { return t.overdue() || ctx.Err() != nil }
	cfg := translate.Config{FS: tablefs.FS{Store: &brokerStore{t: t}, Root: t.Root}, Log: slog.New(brokerLog{slog.DiscardHandler, t}),
		Name: func() string { return snapshot.RandomName(rand.Uint64) }, Proceed: t.proceed, Overdue: overdue,
		RowGroupBytes: rowGroupBytes(t.child.memoryBytes)}
	// A large batch can need nearly all memory, and Go would allocate that before it collects garbage.
	cfg.BeforeLarge = freeMemory
	if t.Kind == taskMerge {
		return t.merge(ctx, cfg)
	}
	if t.Kind == taskChanges {
		out.Changes, err = translate.Changes(ctx, cfg, mode.NewUpsert(&t.Settings, t.schema), t.Records)
		return err
	}
	request, err := t.request()
	if err != nil {
		return err
	}
	var keys *upsert.Round
	switch u := mode.NewUpsert(&t.Settings, t.schema); {
	case t.Keys != nil:
		keys = t.Keys.Begin(u)
		keys.Attach(&request, u)
	case u != nil:
		request.Mode = mode.UpsertFilter{Mode: request.Mode, Upsert: u}
	}
	if t.Kind == taskSample {
		out.HasRecords, err = translate.Sample(ctx, cfg, request, t.wanted)
		return err
	}
	var got translate.Result
	if t.Kind == taskRetry {
		got, out.Retried, err = translate.New(cfg).Retry(ctx, request, t.Records)
	} else {
		got, err = translate.New(cfg).Translate(ctx, request)
	}
	out.Files, out.DeadFiles, out.Done, t.done.Wanted = entriesOf(got.Files...), entriesOf(got.DeadFiles...), got.Done, got.Wanted
	if err == nil && keys != nil {
		t.notes = keys.Notes()
	}
	return err
}

func (t *childTask) request() (translate.Request, error) {
	m, err := mode.New(&t.Settings, t.schema)
	request := translate.Request{Table: t.Table.value, Dead: t.Dead.value, Mode: m, Invalid: t.Invalid, EndAtInvalid: t.EndAtInvalid,
		RangeBytesMax: t.RangeBytesMax, RangeRecordsMax: t.RangeRecordsMax}
	for i, r := range t.Ranges {
		request.Ranges = append(request.Ranges, translate.Range{Source: brokerSource{t, i}, From: r.From, To: r.To, Marked: r.Marked, Decided: r.Decided})
	}
	return request, err
}

func (t *childTask) merge(ctx context.Context, cfg translate.Config) (err error) {
	// The partition is only in the file's entry, which the broker completes.
	request := translate.MergeRequest{Schemas: t.Schemas.value, Spec: *ice.UnpartitionedSpec, Location: t.Table.value.Location, Final: t.Final}
	for _, f := range t.Files {
		file := translate.MergeFile{Path: f.Path, Bytes: f.Bytes, Rows: f.Rows, Lineage: f.Lineage}
		if len(f.Deleted) > 0 {
			if file.Deleted, err = dv.DeserializeRoaringPositionBitmap(f.Deleted); err != nil {
				return fmt.Errorf("decode the deleted rows of %s: %w", f.Path, err)
			}
		}
		request.Files = append(request.Files, file)
		t.hold(min(t.held+f.Bytes, t.child.memoryBytes/mergeShare)) // rounds leave room for the new file
	}
	merged, err := translate.MergeFiles(ctx, cfg, request)
	out := t.done.Result
	if out.Sources, out.Schemas = merged.Sources, merged.Schemas; merged.File != nil {
		out.Files = entriesOf(merged.File)
	}
	return err
}

// proceed is translate.Config.Proceed. A round ends early instead of waiting for memory, because
// the round that has the memory may itself wait for a store that hangs.
func (t *childTask) proceed(next translate.Position, heldBytes int) bool {
	if t.Isolated {
		_, _ = t.ask(call{Kind: callBatch, Batch: next}) // the next read fails, too
	}
	fits := t.hold(int64(heldBytes)) <= heldBytesMax(t.child.roomBytes.Load())
	// Dropped records take time and no memory, so the time counts after the first batch in any case.
	t.batches++
	return (fits || heldBytes <= roundBytesMin) && (t.batches == 1 || time.Since(t.began) < t.timeMax())
}

// overdue is translate.Config.Overdue. Its time begins with the first record. Otherwise each round
// could use all of it to read and decompress the same batch.
func (t *childTask) overdue() bool {
	if t.late == nil {
		late := new(atomic.Bool) // the timer must not keep the task in memory
		time.AfterFunc(t.timeMax(), func() { late.Store(true) })
		t.late = late
	}
	return t.late.Load()
}

func (t *childTask) timeMax() time.Duration {
	switch {
	case t.Isolated:
		return isolatedTimeMax
	case len(t.Records) > 0:
		return replayTimeMax
	}
	return roundTimeMax
}

// hold sets the size of the task's rows and files, and returns the sum for all tasks.
func (t *childTask) hold(bytes int64) (all int64) {
	all, t.held = t.child.held.Add(bytes-t.held), bytes
	return all
}
