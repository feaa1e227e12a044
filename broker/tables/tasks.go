package tables

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

const (
	// spreadBytes is commit.Distribution.Bytes. The owner translates this much in a tenth of a second.
	spreadBytes = 8 << 20
	// After these times the owner does the work of a task itself.
	translateTimeout = roundMax
	mergeTimeout     = 5 * time.Minute
	// These bound the tasks that wait for other brokers. A merge takes long, so merges count apart.
	translateCallsMax, mergeCallsMax = 24, 8
)

// taskRunner runs the tasks of busy tables: those of this broker's tables anywhere, and those of
// any table here.
type taskRunner struct {
	t                          *Tables
	translateCalls, mergeCalls *fair.Capped
	done                       atomic.Int64 // here
}

func newTasks(t *Tables) *taskRunner {
	limit := func(calls int64) *fair.Capped { return fair.NewTurns(calls, calls-calls/4) }
	return &taskRunner{t: t, translateCalls: limit(translateCallsMax), mergeCalls: limit(mergeCallsMax)}
}

// spread returns the commit.Distribution of a table.
func (s *taskRunner) spread(of *tableWriter) commit.Distribution {
	return commit.Distribution{Node: s.t.cfg.Node, Bytes: spreadBytes, Cores: runtime.GOMAXPROCS(0),
		Leader: func(id record.PartitionID) int32 {
			// Only the owner has the credentials for the files of an external table.
			if topic := s.t.cfg.View().Topic(id.Topic); topic != nil && of.external == "" {
				return s.t.leader(topic, id.Partition)
			}
			return s.t.cfg.Node
		},
		Run: func(ctx context.Context, assigned []*commit.Assignment) {
			var running sync.WaitGroup
			for _, a := range assigned {
				a.Task.Urgent, a.Task.User = a.Task.Merge == nil && of.loop.ReadersWait(), turns.JobOf(ctx).User()
				running.Go(func() { a.Err = guard.Call(func() error { return s.run(ctx, a) }) })
			}
			running.Wait()
		},
	}
}

func (s *taskRunner) run(ctx context.Context, a *commit.Assignment) (err error) {
	if a.Node == s.t.cfg.Node {
		a.Output, err = s.runHere(ctx, &a.Task)
		return err
	}
	if a.Node == cluster.NoLeader || s.t.cfg.Network == nil {
		return fmt.Errorf("%w: the partition has no leader", logio.ErrNotAvailable)
	}
	calls, timeout := s.translateCalls, translateTimeout
	if a.Task.Merge != nil {
		calls, timeout = s.mergeCalls, mergeTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	turn := calls.Reserve(ctx, fair.Client{User: a.Task.User}, 1)
	if turn == nil {
		return ctx.Err()
	}
	defer turn.Release()
	output, err := rpc.AskJSON[commit.Output](ctx, &rpc.TableTask, s.t.cfg.Network, a.Node, &a.Task)
	a.Output = output
	return err
}

// answer answers rpc.TableTask.
func (s *taskRunner) answer(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	var task commit.Task
	// Users write the schemas in it.
	if err := guard.Call(func() error { return json.Unmarshal(request, &task) }); err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrMessage, err)
	}
	out, err := s.runHere(s.t.work.WithJob(ctx, func() string { return task.User }), &task)
	if err != nil {
		return nil, err
	}
	return json.Marshal(out)
}

// runHere runs a task as a job of this broker's scheduler, in which users take turns.
func (s *taskRunner) runHere(ctx context.Context, task *commit.Task) (out commit.Output, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.t.cfg.Running, cancel)()
	class := scheduler.Translate
	if task.Merge != nil {
		class = scheduler.Merge
	}
	late := s.t.cfg.Scheduler.Do(ctx, class, task.User, func() {
		// What clients stored in a topic must not end the broker.
		err = guard.Call(func() error {
			w, err := s.runnerFor(task)
			if err == nil {
				out, err = w.Run(ctx, task)
			}
			return err
		})
	})
	if err = cmp.Or(late, err); err == nil {
		s.done.Add(1)
	}
	return out, err
}

func (s *taskRunner) runnerFor(task *commit.Task) (commit.TaskRunner, error) {
	t := s.t
	topic := t.cfg.View().Topic(task.Topic)
	if topic == nil {
		return commit.TaskRunner{}, cluster.ErrUnknownTopic
	}
	want, err := t.inWorkers(topic.ID, new(t.cfg.Settings(topic)), task.Urgent)
	w := commit.TaskRunner{
		Owner: snapshot.Owner{Topic: topic.ID, Incarnation: uint64(t.cfg.Layout.Incarnation)}, Topic: want, Random: rand.Uint64,
		Translate: translate.Config{FS: t.warehouse().files, Log: t.cfg.Log},
		Source: func(n int32) translate.Source {
			return t.logs.Source(record.PartitionID{Topic: topic.ID, Partition: n})
		},
	}
	if own := t.get(topic.ID); own != nil {
		w.Translate.FS = own.files
	}
	return w, err
}
