package sim

import (
	"context"

	"tidewater/iceberg/commit"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// tableTasks carries the tasks of a table's owner to the leaders of its partitions, in a history
// with Shape.TableTasks. A leader reads its own replica and writes with its own access to the
// bucket, so it can crash or lose its leadership in between. Answers get lost, or arrive in place
// of a later one.
type tableTasks struct {
	owner *process
	last  map[int32]commit.Output // by broker
}

func spreadOf(proc *process) commit.Distribution {
	if !proc.w.shape.TableTasks {
		return commit.Distribution{}
	}
	t := tableTasks{proc, map[int32]commit.Output{}}
	return commit.Distribution{Node: proc.node.id, Bytes: 1, Cores: 2,
		Leader: func(id record.PartitionID) int32 { return proc.partition(id).Leadership().Leader },
		Run: func(ctx context.Context, assigned []*commit.Assignment) {
			for _, a := range assigned {
				t.run(ctx, a)
			}
		}}
}

func (t tableTasks) run(ctx context.Context, a *commit.Assignment) {
	w := t.owner.w
	a.Err = errUnreachable
	for _, leader := range t.owner.reach() {
		if leader.node.id != a.Node || leader.tier.committer == nil || leader.released || leader.node.paused() {
			continue
		}
		// The task is a turn of the leader. An earlier turn that is still on the stack may hold a lock
		// which the task needs, and cannot continue before the task returns.
		other := leader != t.owner
		if other && leader.working > 0 {
			continue
		}
		topic := leader.node.c.topic().id
		worker := commit.TaskRunner{Owner: snapshot.Owner{Topic: topic, Incarnation: uint64(leader.node.c.layout.Incarnation)}, Topic: w.shape.table(),
			Translate: translate.Config{FS: leader.tier.tableIn.files(), Log: w.log}, Random: w.rng.Uint64,
			Source: func(n int32) translate.Source {
				return leader.logs().Source(record.PartitionID{Topic: topic, Partition: n})
			}}
		w.guard(leader, other, func() { a.Output, a.Err = worker.Run(ctx, &a.Task) })
		t.owner.burn(false) // the owner may have died meanwhile
	}
	if a.Err != nil {
		return
	}
	w.stats.TableTasks++
	earlier, known := t.last[a.Node]
	t.last[a.Node] = a.Output
	switch n := w.rng.IntN(6); {
	case n == 0:
		a.Err = errBroken
	case n <= 3 && known:
		a.Output = earlier
		w.stats.LateOutputs++
	}
}
