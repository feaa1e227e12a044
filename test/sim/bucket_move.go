package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"tidewater/iceberg/relocate"
	"tidewater/internal/objstore"
	"tidewater/tiering/move"
)

// A history with Shape.BucketMoveEvery has two buckets, and an operator moves the clusters back and
// forth between them with move.Run. Brokers, restores and the read replica use the buckets through
// move.Store, as in the product. All checks read the bucket that decides (world.backingStore).

const (
	// moveLease replaces the protocol's lease, so that several moves fit into a history.
	moveLease = 400 * time.Millisecond
	// movePauseMax is how long brokers wait for the last pass.
	movePauseMax = time.Second
	// moveSteps is the folder of a bucket's steps, and moveAnswers that of the brokers' answers.
	moveSteps   = move.Prefix + "move/"
	moveAnswers = moveSteps + "answers/"
)

// bucketMoves is the operator who moves the bucket, and what the checks remember of the moves.
type bucketMoves struct {
	w        *world
	commands []*task
	step     move.Step // the newest one of the bucket that decides
	since    time.Time // when that step was stored
	// sums and epochs are those of the old bucket at the last pause. Later writes do not count.
	sums   map[string]uint32
	epochs map[string]manifestSeen
}

// followConfig returns how a user of the buckets finds the one that decides. It is configured with
// either bucket, once both have a step.
func followConfig(w *world, u bucketUser) move.Config {
	home := w.buckets[0]
	if w.buckets[1].steps > 0 {
		home = w.buckets[w.rng.IntN(2)]
	}
	return move.Config{
		Home: move.Bucket{URL: home.uri, Store: home.faulty(u)}, Lease: moveLease, Log: w.log, Fault: w.cfg.BucketMove,
		Now:   w.clock, // the lease is a duration, which a broker's wall clock does not shorten
		Sleep: func(_ context.Context, d time.Duration) error { u.pass(d); return nil },
		Open: func(url string) (objstore.Store, error) {
			return w.buckets[slices.IndexFunc(w.buckets, func(b *backingStore) bool { return b.uri == url })].faulty(u), nil
		},
	}
}

// attendMoves starts the actor that does a broker's part of a move.
func attendMoves(proc *process) {
	if s := proc.bucket.follower; s != nil {
		proc.every("bucket move", 150*time.Millisecond, func() error { return s.Attend(context.Background(), brokerName(proc.node)) })
	}
}

func brokerName(n *node) string {
	return fmt.Sprintf("%d@%x", n.id, n.c.layout.ClusterID[:4])
}

func (b *bucketMoves) running() bool { return slices.ContainsFunc(b.commands, (*task).running) }

// operate runs the next command. While one runs, the operator sometimes cancels it or starts a
// second mover.
func (b *bucketMoves) operate() {
	if !b.running() {
		b.start(b.move)
	} else if n := b.w.rng.IntN(4); n < 2 {
		b.start([]func(*task){b.move, b.cancel}[n])
	}
}

func (b *bucketMoves) start(command func(*task)) {
	b.commands = append(b.commands, b.w.startTask(nil, command))
}

// move is 'tidewater bucket move' to the bucket that does not decide.
func (b *bucketMoves) move(t *task) {
	w := b.w
	to := w.buckets[1-slices.Index(w.buckets, w.backingStore)]
	u, stage := b.mover(t)
	cfg := followConfig(w, u)
	cfg.Sleep = t.sleep
	w.say("a move to %s begins", to.uri)
	_, err := move.Run(context.Background(), cfg, move.Options{
		To: move.Bucket{URL: to.uri, Store: to.faulty(u)}, ID: fmt.Sprintf("%016x", w.rng.Uint64()),
		AnswerWait: time.Second, PauseMax: movePauseMax, Workers: 1, Progress: func(p move.Progress) { stage(p.Stage) },
		Probe: func(context.Context, objstore.Store, string) error { return nil }, // probes are not deterministic
		Prepare: func(_ context.Context, from move.Bucket) (move.Plan, error) {
			tables := &relocate.Rewriter{Store: from.Store, From: from.URL, To: to.uri, Prefix: move.Prefix}
			plan := move.Plan{Rewrite: tables.Rewrite, Verbatim: tables.Verbatim}
			// Safety must not depend on the answers, so half of the moves name all brokers in --without.
			for _, n := range w.active.nodes[:len(w.active.nodes)*w.rng.IntN(2)] {
				plan.Brokers = append(plan.Brokers, brokerName(n))
			}
			return plan, nil
		},
	})
	w.say("the move to %s ends: %v", to.uri, err)
}

// mover returns how a mover reaches the buckets, and a function that receives its stages.
func (b *bucketMoves) mover(t *task) (bucketUser, func(move.Stage)) {
	w := b.w
	var stage move.Stage
	stall := 0 // bucket calls left until the mover stalls
	u := bucketUser{
		pass: t.passQuickly,
		touch: func(c objstore.Call, after bool) {
			t.touch(c, after)
			// The mover stalls before reads only. The protocol does not cover a write that is delayed
			// for longer than the whole move of another mover.
			if !after && !c.Write() {
				if stall--; stall == 0 {
					t.pass(w.millis(200, 2500))
				}
			}
		},
		// Only the last pass requires lists that show all completed writes.
		oldLists: func() bool { return stage == move.StageCopy },
	}
	return u, func(next move.Stage) {
		// Each stage may end with a fault, so that the short ones get their share.
		if next != stage && !w.closing {
			switch calls := 1 + w.rng.IntN(1<<w.rng.IntN(10)); w.rng.IntN(16) {
			case 0:
				t.fuse = calls
			case 1:
				stall = calls
			}
		}
		stage = next
	}
}

// cancel is 'tidewater bucket move --cancel'.
func (b *bucketMoves) cancel(t *task) {
	_, _, err := move.Cancel(context.Background(), followConfig(b.w, bucketUser{touch: t.touch, pass: t.pass}))
	b.w.say("the move is canceled: %v", err)
}

// pending is pendingWork for moves. It finishes a move whose mover has died.
func (b *bucketMoves) pending() string {
	if !b.running() && b.step.Action != move.Copy && b.step.Action != move.Pause {
		return ""
	}
	if !b.running() {
		b.start(b.move)
	}
	return "a bucket move has not ended"
}

// overdue reports whether a pause has expired. Only then may a move make a request fail.
func (b *bucketMoves) overdue() bool {
	return b.step.Action == move.Pause && b.w.now.Sub(b.since) > movePauseMax
}

// stepStored runs when a bucket has stored a step.
func (b *bucketMoves) stepStored(in *backingStore, body []byte) {
	w := b.w
	var s move.Step
	if err := json.Unmarshal(body, &s); err != nil {
		w.violate(sane, "a step of a move in %s: %v", in.uri, err)
	}
	in.steps++
	w.say("%s has step %d: %s", in.uri, s.Number, s.Action)
	if decides := in == w.backingStore; decides == (s.Action == move.Incoming) {
		w.violate(oneBucket, "%s got the step %q, and %s decides", in.uri, s.Action, w.backingStore.uri)
	} else if !decides {
		return
	}
	if b.overdue() {
		w.disturbed = maxTime(w.disturbed, w.now.Add(moveLease))
	}
	b.step, b.since = s, w.now
	switch s.Action {
	case move.Pause:
		b.sums, b.epochs = maps.Clone(in.sums), maps.Clone(in.epochs)
	case move.Resume:
		w.stats.BucketMovesEnded++
	case move.Moved:
		b.switchTo(context.Background(), w.buckets[1-slices.Index(w.buckets, in)])
	}
}

// switchTo makes the checks read the new bucket, and checks that it has all that brokers rely on.
func (b *bucketMoves) switchTo(ctx context.Context, to *backingStore) {
	w := b.w
	if w.stats.BucketMoves++; to == w.buckets[0] {
		w.stats.BucketMovesBack++
	}
	w.backingStore, to.sums, to.epochs = to, b.sums, b.epochs
	// The files of the table have other bytes in the new bucket.
	err := eachObject(ctx, to.Mem, func(key string, body []byte) error {
		to.sums[key] = crc32.ChecksumIEEE(body)
		return nil
	})
	if err == nil {
		w.tables, err = w.newCatalog(to.direct(), w.active.layout)
	}
	if err != nil {
		w.violate(sane, "open %s: %v", to.uri, err)
		return
	}
	if w.restoring || w.active.zombie {
		return // the restore checks what the bucket has
	}
	for _, t := range w.parts {
		if !t.topic.tiered {
			continue
		}
		if end := w.held(ctx, w.active.layout, t.id); end < t.confirmed {
			w.violateUnlessBlind(moved, "%d: %s ends at %d, the old bucket had confirmed %d", t.slot, to.uri, end, t.confirmed)
		}
		if t.archived > 0 {
			t.checkManifest(w, w.dir(w.active.layout, t.id), t.archived, moved)
		}
	}
	w.checkTableHeld(ctx)
}

// readsStep reports whether a call reads a step. Such a call takes no time: move.Store holds a lock
// meanwhile, and a second user of that store on the same stack would wait forever.
func readsStep(c objstore.Call) bool {
	return c.Op == objstore.OpGet && strings.HasPrefix(c.Key, moveSteps)
}
