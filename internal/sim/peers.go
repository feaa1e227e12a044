package sim

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"tidewater/internal/record"
)

const (
	// beatEvery is the pause between a broker's heartbeats, lostAfter how long
	// one is not heard until it counts as down.
	beatEvery = 100 * time.Millisecond
	lostAfter = 400 * time.Millisecond
)

// beat asks every other broker whether it is there, and tells the groups.
func (proc *process) beat() {
	c := proc.node.c
	for _, n := range c.nodes {
		if n == proc.node {
			continue
		}
		if o := n.process; o != nil && o.up && !n.paused() && !c.net.cut(proc.node, n) && !c.net.cut(n, proc.node) {
			proc.heard[n.id] = proc.w.now
			for _, d := range proc.dirs.all {
				d.raft.PeerUp(n.id, uint64(o.boot))
			}
		} else if proc.w.now.Sub(proc.heard[n.id]) >= lostAfter {
			for _, d := range proc.dirs.all {
				d.raft.PeerDown(n.id)
			}
		}
	}
	proc.stepSoon()
	proc.w.add(proc.w.jitter(beatEvery), event{process: proc, front: true, run: proc.beat})
}

// copies reaches the segments of other brokers' replicas.
type copies struct{ process *process }

var (
	errUnreachable = errors.New("the broker is not reached")
	errBroken      = errors.New("the connection broke")
)

// Segments implements partition.SegmentSource. The stream may break off.
func (s copies) Segments(ctx context.Context, node int32, id record.PartitionID, request []byte) (io.ReadCloser, error) {
	proc, w := s.process, s.process.w
	proc.pass(w.millis(0, 20))
	var from *process
	for _, o := range proc.reach() {
		if o.node.id == node {
			from = o
		}
	}
	if from == nil {
		return nil, errUnreachable
	}
	var b bytes.Buffer
	var err error
	w.guard(from, false, func() { err = from.partition(id).ServeSegments(ctx, request, &b) })
	if err != nil || from.dead {
		return nil, errors.Join(errBroken, err)
	}
	if w.closing || w.rng.IntN(5) > 0 {
		proc.pass(w.millis(0, 100))
		return io.NopCloser(&b), nil
	}
	part := b.Bytes()[:w.rng.IntN(b.Len()+1)]
	return io.NopCloser(io.MultiReader(bytes.NewReader(part), broken{})), nil
}

// broken is what comes of a connection that is gone.
type broken struct{}

func (broken) Read([]byte) (int, error) { return 0, errBroken }
