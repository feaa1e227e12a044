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
	// beatEvery is the mean interval between a broker's heartbeats. A peer counts as down after
	// lostAfter without a response.
	beatEvery = 100 * time.Millisecond
	lostAfter = 400 * time.Millisecond
)

// beat simulates one round of heartbeats, and reports each peer to the Raft groups as up or down.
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

// copies fetches segments from the replicas on other brokers.
type copies struct{ process *process }

var (
	errUnreachable = errors.New("the broker is not reached")
	errBroken      = errors.New("the connection broke")
)

// Segments implements partition.SegmentSource. One stream in five breaks off, until the epilogue.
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
	return io.NopCloser(io.MultiReader(bytes.NewReader(part), failingReader{})), nil
}

// failingReader is a reader that fails like a broken connection.
type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errBroken }
