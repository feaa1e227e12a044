package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	controller "tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
	"tidewater/tiering/manifest"
)

// In a history with Shape.MountEvery, an operator takes the table topic to a new cluster in the
// same bucket. The operator repeats each job of package mount until it succeeds:
//
//	old cluster   unmount, on any broker ▸ released ▸ offer         (or: canceled)
//	new clusters  one or two compete: mount ▸ claim ▸ topic created ▸ receipt
//	the world                                         └ the winner starts and becomes active
//
// The models continue under the topic's new id. So all checks, the read replica, later restores and
// the next unmount apply to the mounted topic. The old cluster runs on for a while, with its
// producers. It may be lost and restored during an unmount only while a restore brings the topic
// back, because a simulated cluster cannot run without it.

// mounts is the operator who unmounts and mounts.
type mounts struct {
	w *world
	// from is the cluster that gives the topic up, nil between two unmounts.
	from *cluster
	// unmounts are the jobs of that cluster. The next one cancels if canceling is set.
	unmounts  []*task
	canceling bool
	abandoned bool // that cluster was lost before it had saved the release
	targets   []*target
	winner    *target // the target that has created the topic
	// controllers are all that were opened.
	controllers []*realController
}

// target is a cluster that tries to mount the topic. Its jobs run on a broker without replicas.
type target struct {
	*realController
	as  string
	job *task
}

// jobWait is mount.Request.Wait.
const jobWait = 2 * time.Second

// begin starts an unmount, unless one runs or the cluster is being replaced.
func (m *mounts) begin() {
	ctx, w, c := context.Background(), m.w, m.w.active
	if m.from != nil || w.restoring || w.promoting || c.zombie {
		return
	}
	if c.controller == nil {
		var err error
		if c.controller, err = newController(ctx, w, c.layout); err == nil {
			_, err = c.controller.CreateTopic(ctx, controller.TopicSpec{Name: c.topic().name, ID: c.topic().id, Partitions: c.topic().partitions,
				ReplicationFactor: int16(w.shape.Brokers), Configs: map[string]string{"remote.storage.enable": "true"}}, false)
		}
		if err != nil {
			w.violate(sane, "open the controller: %v", err)
			return
		}
		for _, n := range c.nodes {
			if n.process != nil {
				followController(n.process)
			}
		}
	}
	*m = mounts{w: w, from: c, controllers: m.controllers}
	w.say("topic %s is being unmounted", c.topic().name)
	m.turn(ctx)
}

// turn starts the jobs that are due, and schedules the next turn until the topic has a cluster.
func (m *mounts) turn(ctx context.Context) {
	w, t := m.w, m.from.topic()
	v := m.from.controller.View()
	released := v.Topic(t.id) == nil
	m.unmounts = slices.DeleteFunc(m.unmounts, func(t *task) bool { return !t.running() })
	idle := len(m.unmounts) == 0
	if _, err := w.backingStore.Head(ctx, m.from.layout.Offer(t.name, t.id)); err == nil && m.restorable(ctx) {
		w.violate(oneCluster, "topic %s is offered, and a restore of its cluster would bring it back", t.name)
	}
	switch {
	case m.abandoned:
		m.from = nil
		return
	case m.canceling && idle && !released && v.Mount(t.id).ClosedAt == 0:
		w.stats.UnmountsCanceled++
		m.from = nil
		return
	case m.from.lost || released && v.Mount(t.id).Released == nil:
		// The unmount is complete.
	case idle || len(m.unmounts) == 1 && !w.closing && w.rng.IntN(7) == 0:
		// The operator sometimes runs a second command, on any broker, while the first one waits.
		m.canceling = !released && !w.closing && (m.canceling || !idle && w.rng.IntN(2) == 0)
		m.unmount(ctx)
	}
	if released && m.mount(ctx) {
		from := m.from
		w.after(w.millis(0, 4000), from.lose)
		m.from = nil
		return
	}
	w.add(w.millis(50, 250), event{front: true, run: func() { m.turn(ctx) }})
}

// restorable reports whether the old cluster's newest metadata in the bucket have the topic.
func (m *mounts) restorable(ctx context.Context) bool {
	saved, err := manifest.NewestMetadata(ctx, m.w.backingStore.Mem, m.from.layout)
	if err != nil {
		return false
	}
	v, err := controller.DecodeView(saved.Blob)
	return err != nil || v.Topic(m.from.topic().id) != nil // older metadata are only a name
}

// abandon ends the unmount because its cluster is about to be lost. It returns false, and does
// nothing, if a restore would not bring the topic back.
func (m *mounts) abandon() bool {
	if m.w.active != m.from || !m.restorable(context.Background()) {
		return false
	}
	m.abandoned = true
	return true
}

// unmount starts a job on a random broker of the old cluster. The broker may crash in it.
func (m *mounts) unmount(ctx context.Context) {
	w, proc := m.w, m.from.anyProcess()
	if proc == nil {
		return
	}
	r := mount.Request{Action: mount.Unmount, Topic: m.from.topic().name, Wait: jobWait}
	if m.canceling {
		r.Action = mount.Cancel
	}
	if !w.closing && w.rng.IntN(4) == 0 {
		proc.arm(1 + w.rng.IntN(200))
	}
	m.unmounts = append(m.unmounts, w.startTask(proc, func(t *task) { runJob(ctx, t, proc.node.c.controller, r) }))
}

// mount starts a job on each target that has none, and reports whether the mount is complete. The
// first jobs run before the offer exists.
func (m *mounts) mount(ctx context.Context) (complete bool) {
	w, t := m.w, m.from.topic()
	if m.targets == nil {
		m.addTargets(ctx)
	}
	for _, c := range m.targets {
		if created := c.View().TopicByName(c.as); created != nil && c != m.winner {
			if m.winner != nil {
				w.violate(oneCluster, "two clusters have mounted topic %s", t.name)
			}
			m.winner = c
			w.after(0, func() { m.activate(ctx, c, created) })
		}
	}
	receipt := strings.TrimSuffix(m.from.layout.Offer(t.name, t.id), "offer") + "receipt"
	if _, err := w.backingStore.Head(ctx, receipt); err == nil {
		return w.active != m.from && !slices.ContainsFunc(m.targets, func(c *target) bool { return c.job.running() })
	}
	for _, c := range m.targets {
		if !c.job.running() {
			c.job = w.startTask(nil, func(job *task) {
				if !w.closing && w.rng.IntN(3) == 0 {
					job.fuse = 1 + w.rng.IntN(150)
				}
				if found(ctx, job, c.layout) {
					runJob(ctx, job, c.realController, mount.Request{Action: mount.Mount, Topic: t.name, As: c.as, Wait: jobWait})
				}
			})
		}
	}
	return false
}

// addTargets creates one or two clusters. Each keeps the topic's name or chooses a new one.
func (m *mounts) addTargets(ctx context.Context) {
	w := m.w
	for range 1 + w.rng.IntN(2) {
		c, err := newController(ctx, w, manifest.Layout{ClusterID: w.uuid(), Incarnation: 1})
		if err != nil {
			w.violate(sane, "open the controller: %v", err)
			return
		}
		names := []string{m.from.topic().name, fmt.Sprintf("%s-%d", topicName, len(m.controllers))}
		m.targets = append(m.targets, &target{realController: c, as: names[w.rng.IntN(2)]})
	}
}

// found takes the first incarnation of a new cluster, and reports whether the bucket has it.
func found(ctx context.Context, t *task, l manifest.Layout) bool {
	store := t.w.bucketFor(bucketUser{touch: t.touch, pass: t.pass})
	newest, err := manifest.NewestIncarnation(ctx, store, l)
	if err == nil && newest == 0 {
		_, err = manifest.TakeIncarnation(ctx, store, l, 0, manifest.ReasonCreate, "genesis")
	}
	return err == nil
}

// runJob runs a job of package mount as a task.
func runJob(ctx context.Context, t *task, c *realController, r mount.Request) {
	w := t.w
	u := bucketUser{touch: t.touch, pass: t.pass, oldLists: func() bool { return !w.closing }}
	if t.proc != nil {
		u.node = t.proc.node
	}
	cfg := jobConfig(t, c)
	cfg.Store = w.bucketFor(u)
	_, err := mount.New(cfg).Do(ctx, fmt.Sprintf("%016x", w.rng.Uint64()), r)
	w.say("%s %s on broker %d of %x: %v", r.Action, r.Topic, cfg.Node, c.layout.ClusterID[:4], err)
	if errors.Is(err, manifest.ErrCorrupt) {
		w.violate(sane, "%s: %v", r.Action, err)
	}
}

// jobConfig returns the configuration of package mount for the broker of a task, without a store.
func jobConfig(t *task, c *realController) mount.Config {
	cfg := mount.Config{Layout: c.layout, Controller: controllerClient{c.Controller, t}, Now: t.w.clock, Sleep: t.sleep, Log: t.w.log, Fault: t.w.cfg.Mount}
	if t.proc != nil {
		cfg.Node, cfg.Replica, cfg.Network = t.proc.node.id, t.proc.partition, jobNetwork{t}
	}
	return cfg
}

// jobNetwork implements rpc.Network for the question of an unmount.
type jobNetwork struct{ t *task }

func (n jobNetwork) reach(node int32) *process {
	if to := n.t.proc.node.c.nodes[node-1].process; slices.Contains(n.t.proc.reach(), to) {
		return to
	}
	return nil
}

// Up implements rpc.Network.
func (n jobNetwork) Up(node int32) (session uint64, ok bool) { return 0, n.reach(node) != nil }

// Call implements rpc.Network.
func (n jobNetwork) Call(ctx context.Context, node int32, _ peer.Method, request []byte) (answer []byte, err error) {
	w := n.t.w
	n.t.pass(w.millis(0, 20))
	err = errors.New("the broker does not answer")
	if to := n.reach(node); to != nil {
		w.guard(to, false, func() {
			_, handle := rpc.Closed.Answer(mount.New(jobConfig(&task{w: w, proc: to}, to.node.c.controller)).AnswerClosed)
			answer, err = handle(ctx, n.t.proc.node.id, request)
		})
	}
	n.t.pass(w.millis(0, 20))
	return answer, err
}

// activate checks the mounted topic against the models, starts its cluster, and sends the clients
// there.
func (m *mounts) activate(ctx context.Context, c *target, created *controller.Topic) {
	w := m.w
	t := *m.from.topic()
	t.name, t.id = created.Name, created.ID
	w.say("topic %s is mounted in %x", t.name, c.layout.ClusterID[:4])
	w.stats.Mounts++
	w.ids.cluster, w.ids.topic = c.layout.ClusterID, t.id
	w.topics, w.parts, w.unmounted = []*topic{&t}, nil, append(w.unmounted, w.parts...)
	starts := &mount.StartReader{Store: w.backingStore.Mem, Layout: c.layout}
	for _, old := range m.from.parts {
		next := newModel(&t, old.id.Partition, old.slot, false)
		w.parts = append(w.parts, next)
		first, err := starts.Read(ctx, t.name, next.id)
		if err != nil {
			w.violate(mounted, "%d: the topic was created without its start: %v", old.slot, err)
			return
		}
		old.mountedEnd = &first.Next
		w.checkMounted(old, max(old.sentAckEnd, old.hw))
		next.knownBatches, next.logStart, next.floor = maps.Clone(old.knownBatches), old.logStart, record.LeaderEpoch(first.FloorTerm)
		next.cut(w, 0, first.LogStart, first.Next, nil)
	}
	var err error
	if w.tables, err = w.newCatalog(w.backingStore.direct(), c.layout); err != nil {
		w.violate(sane, "open catalog: %v", err)
		return
	}
	// The old producers keep sending to the old cluster, which must ack nothing more.
	for _, p := range w.producers {
		if p.cluster == nil {
			p.cluster = m.from
		}
	}
	m.from.zombie, m.from.unmounted, w.producers = true, true, nil
	w.active = w.newCluster(c.layout, nil)
	w.active.controller, w.active.mounted = c.realController, true
	w.active.boot()
	w.startProducers()
	if w.shape.Replica {
		w.newReplica()
	}
}

// checkMounted checks that the mounted partition reaches an offset up to which the old one has
// acked or served records. It does nothing until the topic is mounted.
func (w *world) checkMounted(old *model, end record.Offset) {
	if old.mountedEnd != nil && end > *old.mountedEnd {
		w.violate(mounted, "%d: the old cluster has acked or served offsets up to %d, and the mounted log ends at %d", old.slot, end, *old.mountedEnd)
	}
}

// errNoStart means that a broker could not read the start of a mounted partition.
var errNoStart = errors.New("a mounted partition waits for the bucket")

// mountedStart reads what a founding replica of a mounted partition begins with. No time passes,
// because a process runs no events while it starts.
func mountedStart(proc *process, t *model) (*partition.RestoredState, error) {
	store := proc.w.backingStore.faulty(bucketUser{node: proc.node, pass: func(time.Duration) {}})
	first, err := (&mount.StartReader{Store: store, Layout: proc.node.c.layout}).Read(context.Background(), t.topic.name, t.id)
	if errors.Is(err, objstore.ErrUnavailable) {
		err = errNoStart
	}
	return first, err
}

// pending is pendingWork for mounts.
func (m *mounts) pending() string {
	if m.from != nil {
		return "an unmount or a mount has not ended"
	}
	return ""
}

// close closes the controllers when the history ends.
func (m *mounts) close() {
	for _, c := range m.controllers {
		_ = c.Close() // its store is in memory
	}
}
