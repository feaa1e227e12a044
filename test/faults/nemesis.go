package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"tidewater/iceberg/worker"
	"tidewater/internal/confine"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

// fault is one kind of failure that the nemesis can inject.
type fault struct {
	name string
	// nodes is the smallest cluster size for which the fault makes sense.
	nodes int
	// begin injects the fault and returns a description. heal undoes the fault completely.
	begin func(n *nemesis, ctx context.Context) (what string, err error)
	heal  func(n *nemesis, ctx context.Context) error
}

// faults returns all faults that the nemesis can choose from.
func faults() []fault {
	return []fault{
		{"kill", 1, (*nemesis).kill, (*nemesis).startAll},
		{"kill leader", 3, (*nemesis).killLeader, (*nemesis).startAll},
		{"kill all", 1, (*nemesis).killAll, (*nemesis).startAll},
		{"kill workers", 1, (*nemesis).killWorkers, (*nemesis).startAll},
		{"restart", 1, (*nemesis).restart, (*nemesis).startAll},
		{"pause", 1, (*nemesis).pause, (*nemesis).resumeAll},
		{"isolate", 3, (*nemesis).isolate, (*nemesis).healNetwork},
		{"isolate leader", 3, (*nemesis).isolateLeader, (*nemesis).healNetwork},
		{"halves", 3, (*nemesis).halves, (*nemesis).healNetwork},
		{"one way", 3, (*nemesis).oneWay, (*nemesis).healNetwork},
		{"ring", 5, (*nemesis).ring, (*nemesis).healNetwork},
		{"store away", 1, (*nemesis).storeAway, (*nemesis).healNetwork},
		{"disk full", 1, (*nemesis).diskFull, (*nemesis).diskFree},
		{faultOutageAtLimit, 1, (*nemesis).outageAtLimit, (*nemesis).endOutage},
		{faultOutageFull, 1, (*nemesis).outageOnFullDisks, (*nemesis).endOutage},
		{faultDiskFails, 3, (*nemesis).diskFails, (*nemesis).diskReplaced},
		{"bit rot", 3, (*nemesis).rot, (*nemesis).rotMended},
		{faultSlowDisk, 1, (*nemesis).diskSlow, (*nemesis).diskFast},
		{faultClock, 1, (*nemesis).clock, (*nemesis).clocksRight},
	}
}

// Faults that some machines cannot inject.
const (
	faultSlowDisk  = "slow disk"
	faultClock     = "clock"
	faultDiskFails = "failing disk"
)

// nemesis injects faults one at a time, in an order that the seed determines.
type nemesis struct {
	cluster *cluster
	tally   *tally
	random  *rand.Rand
	leader  func(ctx context.Context) (node int, err error)
	hotPath func(ctx context.Context, during func() error) error // clients.checkHotPath
	atLimit bool                                                 // holdAtLimit runs before each fault
	mendMax time.Duration
	rest    time.Duration // is added to the pause after each fault
	events  []event
	shared  *sharedFiles
	skewed  *clock    // the skewed clock, nil for none
	failing int       // the broker whose disk is failing, 0 for none
	full    int       // the broker whose disk is full now, 0 for none
	rotten  int       // the broker that the last bit rot fault hit
	flips   []bitFlip // the bits that this fault flipped
	flipped int       // the number of bits flipped in the whole run
}

func newNemesis(c *cluster, all *clients, atLimit bool) *nemesis {
	return &nemesis{cluster: c, tally: all.tally, shared: newSharedFiles(), random: rand.New(rand.NewPCG(all.seed, 0)), mendMax: mendMax,
		atLimit: atLimit, hotPath: all.checkHotPath, leader: func(ctx context.Context) (int, error) { return all.leader(ctx, queueTopic) }}
}

// event describes one injected fault for the report.
type event struct {
	Fault string    `json:"fault"`
	What  string    `json:"what"`
	Begin time.Time `json:"begin"`
	Heal  time.Time `json:"heal"`
	Error string    `json:"error,omitempty"`
}

// run injects faults until ctx ends, and leaves the cluster healed. Each fault lasts three to eight
// seconds, followed by two to five seconds without a fault. run calls said after each fault.
func (n *nemesis) run(ctx context.Context, list []fault, said func(event)) error {
	pause := func(low, high time.Duration) {
		_ = loop.Sleep(ctx, low+time.Duration(n.random.Int64N(int64(high-low))))
	}
	after := context.WithoutCancel(ctx) // the last fault must be healed even after ctx ends
	pause(2*time.Second, 3*time.Second)
	var order []int
	for ctx.Err() == nil {
		if len(order) == 0 {
			order = n.random.Perm(len(list)) // every fault runs once before any repeats
		}
		if n.atLimit {
			if err := n.holdAtLimit(); err != nil {
				return err
			}
		}
		f := list[order[0]]
		order = order[1:]
		e := event{Fault: f.name, Begin: time.Now()}
		what, err := f.begin(n, after)
		e.What = what
		pause(3*time.Second, 8*time.Second)
		err = errors.Join(err, n.ended(), f.heal(n, after))
		e.Heal = time.Now()
		if err != nil {
			e.Error = err.Error()
		}
		n.events = append(n.events, e)
		said(e)
		if err != nil {
			return fmt.Errorf("fault %q: %w", f.name, err)
		}
		n.shared.look(n.cluster)
		pause(n.rest+2*time.Second, n.rest+5*time.Second)
		n.shared.look(n.cluster)
	}
	return nil
}

func (n *nemesis) pick() int { return 1 + n.random.IntN(len(n.cluster.brokers)) }

func (n *nemesis) kill(context.Context) (string, error) {
	id := n.pick()
	n.cluster.brokers[id-1].kill()
	return fmt.Sprintf("kill -9 of broker %d", id), nil
}

func (n *nemesis) killLeader(ctx context.Context) (string, error) {
	id, err := n.leader(ctx)
	if err != nil {
		return "", err
	}
	n.cluster.brokers[id-1].kill()
	return fmt.Sprintf("kill -9 of broker %d, leader of partition 0", id), nil
}

func (n *nemesis) killAll(context.Context) (string, error) {
	for _, b := range n.cluster.brokers {
		b.kill()
	}
	return "kill -9 of all brokers", nil
}

// killWorkers kills table workers while they compute, for five seconds. It kills at most three of
// each broker: a task that dies four times stops its table for a minute, as it should.
func (n *nemesis) killWorkers(context.Context) (string, error) {
	const killsMax, computing = 3, 200 * time.Microsecond
	kills, used := make([]int, len(n.cluster.brokers)), map[int]time.Duration{}
	children, listedAt := make([][]int, len(kills)), time.Time{}
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		if time.Since(listedAt) > 250*time.Millisecond { // a list reads the state of every process
			for i, b := range n.cluster.brokers {
				children[i], listedAt = run.Children(b.pid()), time.Now()
			}
		}
		for i := range children {
			for _, pid := range children[i] {
				command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // empty once it has ended
				before, known := used[pid]
				used[pid], _ = confine.CPUTime(pid)
				if bytes.Contains(command, []byte(worker.Flag)) && known && used[pid]-before > computing && kills[i] < killsMax {
					_ = syscall.Kill(pid, syscall.SIGKILL) // it may have just ended
					kills[i]++
				}
			}
		}
	}
	return fmt.Sprintf("kill -9 of table workers, by broker: %v", kills), nil
}

// restart does a rolling restart, as an operator does for an upgrade. It stops each broker cleanly
// and waits until it is ready again before it stops the next.
func (n *nemesis) restart(ctx context.Context) (string, error) {
	for _, b := range n.cluster.brokers {
		if err := errors.Join(b.stop(readyMax), n.cluster.start(b)); err != nil {
			return "", err
		}
		if err := n.cluster.ready(ctx, readyMax); err != nil {
			return "", err
		}
	}
	return "rolling restart", nil
}

func (n *nemesis) startAll(ctx context.Context) error {
	for _, b := range n.cluster.brokers {
		if err := n.cluster.start(b); err != nil {
			return err
		}
	}
	return n.cluster.ready(ctx, readyMax)
}

func (n *nemesis) pause(context.Context) (string, error) {
	id := n.pick()
	return fmt.Sprintf("SIGSTOP of broker %d", id), n.cluster.brokers[id-1].signal(syscall.SIGSTOP)
}

func (n *nemesis) resumeAll(context.Context) error {
	var errs []error
	for _, b := range n.cluster.brokers {
		errs = append(errs, b.signal(syscall.SIGCONT))
	}
	return errors.Join(errs...)
}

// divide drops the traffic between two sets of brokers in both directions.
func (n *nemesis) divide(ctx context.Context, left, right []int) error {
	var errs []error
	for _, a := range left {
		for _, b := range right {
			errs = append(errs, n.cluster.net.cut(ctx, brokerHost(a), brokerHost(b)), n.cluster.net.cut(ctx, brokerHost(b), brokerHost(a)))
		}
	}
	return errors.Join(errs...)
}

func (n *nemesis) others(id int) []int {
	var out []int
	for other := range len(n.cluster.brokers) {
		if other+1 != id {
			out = append(out, other+1)
		}
	}
	return out
}

// isolate cuts a broker off from the other brokers. Clients can still reach it, and it must not ack
// or serve records that a majority has not committed.
func (n *nemesis) isolate(ctx context.Context) (string, error) {
	id := n.pick()
	return fmt.Sprintf("broker %d cut from the other brokers", id), n.divide(ctx, []int{id}, n.others(id))
}

func (n *nemesis) isolateLeader(ctx context.Context) (string, error) {
	id, err := n.leader(ctx)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("broker %d, leader of partition 0, cut from the other brokers", id), n.divide(ctx, []int{id}, n.others(id))
}

func (n *nemesis) halves(ctx context.Context) (string, error) {
	order := n.random.Perm(len(n.cluster.brokers))
	for i := range order {
		order[i]++
	}
	half := len(order) / 2
	return fmt.Sprintf("brokers %v cut from %v", order[:half], order[half:]), n.divide(ctx, order[:half], order[half:])
}

func (n *nemesis) oneWay(ctx context.Context) (string, error) {
	id := n.pick()
	var errs []error
	for _, other := range n.others(id) {
		errs = append(errs, n.cluster.net.cut(ctx, brokerHost(id), brokerHost(other)))
	}
	return fmt.Sprintf("nothing broker %d sends reaches the others", id), errors.Join(errs...)
}

// ring lets each broker reach only its two neighbours.
func (n *nemesis) ring(ctx context.Context) (string, error) {
	all := len(n.cluster.brokers)
	var errs []error
	for id := 1; id <= all; id++ {
		near := []int{id%all + 1, (id+all-2)%all + 1}
		for _, other := range n.others(id) {
			if !slices.Contains(near, other) {
				errs = append(errs, n.cluster.net.cut(ctx, brokerHost(id), brokerHost(other)))
			}
		}
	}
	return "each broker sees its two neighbours only", errors.Join(errs...)
}

func (n *nemesis) storeAway(ctx context.Context) (string, error) {
	var errs []error
	for id := range n.cluster.brokers {
		errs = append(errs, n.cluster.net.cut(ctx, storeHost, brokerHost(id+1)))
	}
	return "the object store is unreachable", errors.Join(errs...)
}

func (n *nemesis) healNetwork(ctx context.Context) error {
	errs := []error{n.cluster.net.heal(ctx, storeHost)}
	for id := range n.cluster.brokers {
		errs = append(errs, n.cluster.net.heal(ctx, brokerHost(id+1)))
	}
	return errors.Join(errs...)
}

// filler is the name of the file that fills a broker's disk.
const filler = "filler"

// diskFull fills the disk of the broker that leads partition 0 of the queue topic.
func (n *nemesis) diskFull(ctx context.Context) (string, error) {
	id, err := n.leader(ctx)
	if err != nil {
		return "", err
	}
	if len(n.cluster.brokers) > 1 { // a single broker cannot hand over leadership
		n.full = id
	}
	taken, err := n.fillDisk(id, filler, math.MaxInt64)
	return fmt.Sprintf("disk of broker %d, leader of partition 0, full (%d MiB taken)", id, taken>>20), err
}

// fillDisk extends a file on a broker's disk, until it has bytesMax or the disk is full.
func (n *nemesis) fillDisk(id int, name string, bytesMax int64) (taken int64, _ error) {
	f, err := os.OpenFile(filepath.Join(n.cluster.mountPoint(id), name), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, fmt.Errorf("fill disk: %w", err)
	}
	defer f.Close()
	if taken, err = f.Seek(0, io.SeekEnd); err != nil {
		return 0, fmt.Errorf("fill disk: %w", err)
	}
	// Allocate ever smaller extents until no block is free.
	for size := int64(1 << 30); size >= 4096; {
		if size > bytesMax-taken || syscall.Fallocate(int(f.Fd()), 0, taken, size) != nil {
			size /= 2
			continue
		}
		taken += size
	}
	return taken, nil
}

// leaveWithin is how long a broker with a full disk may remain leader. It allows for a busy
// machine.
const leaveWithin = 30 * time.Second

// diskFree waits until another broker leads the partition, and then frees the disk. The wait checks
// that a broker with a full disk gives up leadership without an operator's help.
func (n *nemesis) diskFree(ctx context.Context) error {
	var stays error
	for end := time.Now().Add(leaveWithin); n.full != 0; time.Sleep(100 * time.Millisecond) {
		// A broker frees spare journal files and uploaded segments. With that space it may stay leader.
		if _, err := n.fillDisk(n.full, filler, math.MaxInt64); err != nil {
			return err
		}
		id, err := n.leader(ctx)
		if err == nil && id != n.full {
			n.full = 0
		} else if time.Now().After(end) {
			stays = errors.Join(fmt.Errorf("broker %d still leads partition 0 after %s with a full disk", n.full, leaveWithin), err)
			n.full = 0
		}
	}
	for id := range n.cluster.brokers {
		err := os.Remove(filepath.Join(n.cluster.mountPoint(id+1), filler))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return errors.Join(stays, fmt.Errorf("free disk: %w", err))
		}
	}
	return errors.Join(stays, n.startAll(ctx))
}

// diskSlow throttles one broker's disk to slightly more than the clients write.
func (n *nemesis) diskSlow(context.Context) (string, error) {
	id := n.pick()
	what := fmt.Sprintf("disk of broker %d limited to %d KiB and %d writes per second", id, slowBytes>>10, slowRequests)
	return what, n.cluster.throttle.slow(brokerHost(id), n.cluster.mountPoint(id))
}

func (n *nemesis) diskFast(context.Context) error {
	var errs []error
	for id := range n.cluster.brokers {
		errs = append(errs, n.cluster.throttle.free(brokerHost(id+1), n.cluster.mountPoint(id+1)))
	}
	return errors.Join(errs...)
}

// clock skews one broker's wall clock forward or back, by one second to four hours.
func (n *nemesis) clock(context.Context) (string, error) {
	id := n.pick()
	by := time.Duration(math.Exp(n.random.Float64()*math.Log(4*3600))) * time.Second
	if n.random.IntN(2) == 0 {
		by = -by
	}
	b := n.cluster.brokers[id-1]
	c, err := takeClock(b.pid())
	if b.gone() {
		return fmt.Sprintf("broker %d has exited, so its clock was not skewed", id), nil
	}
	if err != nil {
		return "", err
	}
	n.skewed = c
	return fmt.Sprintf("clock of broker %d off by %s", id, by), c.set(by)
}

func (n *nemesis) clocksRight(context.Context) error {
	if n.skewed == nil {
		return nil
	}
	err := n.skewed.set(0)
	n.skewed = nil
	if errors.Is(err, os.ErrNotExist) {
		return nil // the process has ended meanwhile
	}
	return err
}

// ended reports each broker that exited unexpectedly as a crash, and restarts it as a supervisor
// would.
func (n *nemesis) ended() error {
	var errs []error
	for _, b := range slices.Concat(n.cluster.brokers, n.cluster.others) {
		if b.gone() && b.host == brokerHost(n.failing) {
			continue // a broker with a failing disk may exit; heal restarts it
		}
		if b.gone() {
			n.tally.report(crashed, "%s exited unexpectedly: see the end of %s", b.name, b.log)
			b.kill()
			errs = append(errs, n.cluster.start(b))
		}
	}
	return errors.Join(errs...)
}
