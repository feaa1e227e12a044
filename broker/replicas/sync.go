package replicas

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// The replicas that run on this broker follow the cluster's view. Sync compares the two:
//
//	in the view                          open here    Sync
//	this broker has a replica            no           opens its files, starts its Raft group
//	this broker has a replica            yes          applies the topic's settings
//	no replica, or one with a new id     yes          stops the group, removes journal entries and files
//
// Two kinds of replicas are left alone: those that move to another data directory (move.go), and
// removed ones whose files are still in use.

// Sync opens, configures and removes replicas until they match the view. If one partition fails,
// the others are still handled. A replica that cannot be opened is set aside (offline_set.go), and
// is no error of Sync.
func (ps *Set) Sync(v *cluster.View) error {
	ps.syncing.Lock()
	defer ps.syncing.Unlock()
	// The folders of these replicas are free again.
	maps.DeleteFunc(ps.leaving, func(_ record.PartitionID, h *Replica) bool { return h.Gone() })
	var missing []missingReplica
	// Moves that have ended come first: they decide where a replica is opened below.
	errs := []error{ps.settleMoves(v), ps.Aside.removeLeft(v)}
	// Compare each partition with the view. Replicas that have to be opened are collected, and
	// opened at the same time.
	for _, t := range v.Topics() {
		if ps.foreign(t) {
			continue
		}
		s := ps.cfg.Controller.Settings(t)
		for n := range t.Partitions {
			r, ok, err := ps.compare(v, t, int32(n), s)
			if errs = append(errs, err); ok && ps.Aside.due(r.partition(), time.Now()) {
				missing = append(missing, r)
			}
		}
	}
	missing, err := ps.startable(missing)
	errs = append(errs, err)
	for i, err := range ps.startAll(missing) {
		ps.Aside.noteOpen(&missing[i], err)
	}
	// The loop above has removed the replicas that were reassigned. What is left are those of
	// deleted topics.
	errs = append(errs, ps.remove(slices.DeleteFunc(slices.Clone(ps.All()), func(h *Replica) bool {
		return v.Topic(h.ID().Topic) != nil || ps.haltedMove(h.ID()) != nil
	})...))
	if len(ps.leaving) > 0 {
		// No event tells when the last step has ended, so look again later.
		time.AfterFunc(leavingAgain, ps.syncAgain)
	}
	return errors.Join(errs...)
}

// foreign reports whether the topic belongs to another cluster. Then the read replica follows it,
// not a Raft group.
func (ps *Set) foreign(t *cluster.Topic) bool {
	return ps.cfg.Controller.Settings(t).ReadReplica != ""
}

// missingReplica is a replica that this broker should run and does not run yet.
type missingReplica struct {
	topic    *cluster.Topic
	number   int32
	id       uint64
	settings topicconfig.Settings // of the topic
	version  uint64               // of the properties that they come from
	mounted  bool                 // the partition begins with records in the bucket
}

func (r *missingReplica) partition() record.PartitionID {
	return record.PartitionID{Topic: r.topic.ID, Partition: r.number}
}

// compare compares one partition with the view. It removes a replica that was reassigned, and
// applies new settings to one that stays. If a replica has to be opened, compare returns it with
// missing = true.
func (ps *Set) compare(v *cluster.View, t *cluster.Topic, number int32, s topicconfig.Settings) (r missingReplica, missing bool, err error) {
	id := record.PartitionID{Topic: t.ID, Partition: number}
	ps.mu.RLock()
	h, a := ps.find(id), ps.haltedMoves[id]
	// gone: halted, and not free to be opened again. copied: still running, with a copy under way.
	gone, copied := a != nil && !a.openable, a == nil && ps.copied == id
	ps.mu.RUnlock()
	held, holds := v.ReplicaOn(&t.Partitions[number], ps.cfg.Node)
	if gone || a != nil && (!holds || held.ID != a.h.ReplicaID) {
		// It is between two directories, or was reassigned during the move. settleMoves removes it
		// in the latter case.
		return r, false, nil
	}
	if h != nil && (!holds || held.ID != h.ReplicaID) {
		// A new id means that the replica was removed and added again. The new one must not use
		// the data of the old one: the group has replaced that member.
		ps.cfg.Log.Info("removing replica from this broker", "partition", h.Name(), "replica", h.ReplicaID)
		if err := ps.remove(h); err != nil {
			return r, false, err
		}
		h = nil
	}
	if h != nil {
		if version := v.PropertiesVersion(t, ps.cfg.Node); h.configured != version {
			// The topic's properties have changed, or the brokers' defaults for them.
			h.configured = version
			h.bucket.Store(s.Tiered)
			h.Configure(s)
			ps.archive(h, s)
		}
		return r, false, nil
	}
	if !holds || copied || ps.leaving[id] != nil || ps.Aside.hasOther(id, held.ID) {
		// Not ours, or the folder that it would get is still in use.
		return r, false, nil
	}
	return missingReplica{topic: t, number: number, id: held.ID, settings: s, version: v.PropertiesVersion(t, ps.cfg.Node),
		mounted: number < v.Mount(t.ID).FromBucket}, true, nil
}

// ErrNotFresh: replicas that may found their Raft groups wait until the controller answers.
var ErrNotFresh = errors.New("new partitions wait for the controller")

// freshTimeout limits how long Sync waits for the controller.
const freshTimeout = 2 * time.Second

// startable leaves out replicas that must not start yet.
//
// A replica that is not in the journal, and does not join an existing group, founds its group: it
// starts with the members that the view names. Only the newest view can decide that. An older view
// may still name a replica that has left its group since, and was removed from the journal. If it
// started as a founding member, it would vote without its log and without its earlier votes.
// Several such replicas could elect a leader that lacks committed records.
func (ps *Set) startable(missing []missingReplica) ([]missingReplica, error) {
	founding := func(r missingReplica) bool {
		return !ps.dirs.known(r.partition()) && !r.topic.Partitions[r.number].Joining()
	}
	if ps.cfg.Network == nil || !slices.ContainsFunc(missing, founding) {
		// A cluster of one has no older view, and a replica in the journal goes on where it was.
		return missing, nil
	}
	// Check the replicas that would found a group against the newest view of the controller.
	ctx, stop := context.WithTimeout(context.Background(), freshTimeout)
	defer stop()
	v, err := ps.cfg.Controller.Fresh(ctx)
	if err != nil {
		// Replicas that do not found a group can start without the controller.
		return slices.DeleteFunc(missing, founding), fmt.Errorf("%w: %w", ErrNotFresh, err)
	}
	return slices.DeleteFunc(missing, func(r missingReplica) bool {
		p := v.PartitionOf(r.partition())
		return founding(r) && (p == nil || p.Joining()) // the next Sync sees the newer view
	}), nil
}

// startWorkers is how many replicas are opened at the same time, and how many files of each: all
// wait for the disk. startChunk is how many groups are started in one task of their shards, so
// that they share the flushes of the journal.
const (
	startWorkers = 8
	startChunk   = 64
)

// sideBySide calls do for each i below n, up to startWorkers calls at the same time.
func sideBySide(n int, do func(i int)) {
	var workers errgroup.Group
	workers.SetLimit(startWorkers)
	for i := range n {
		workers.Go(func() error {
			do(i)
			return nil
		})
	}
	_ = workers.Wait() // do returns no errors
}

// startAll opens and starts replicas. It reorders missing, and returns one error for each, nil for
// those that run.
func (ps *Set) startAll(missing []missingReplica) []error {
	// The brokers' own state comes first. It then has its leaders before thousands of elections begin.
	late := func(r missingReplica) int {
		if ps.brokerState(r.topic.Name) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(missing, func(a, b missingReplica) int { return late(a) - late(b) })
	opened, errs := make([]*openedReplica, len(missing)), make([]error, len(missing))
	done := make([]atomic.Int32, len(missing)/startChunk+1) // of each chunk
	sideBySide(len(missing), func(i int) {
		opened[i], errs[i] = ps.openFiles(&missing[i])
		from := i / startChunk * startChunk
		to := min(from+startChunk, len(missing))
		if int(done[i/startChunk].Add(1)) == to-from {
			// This worker has opened the last files of the chunk, so it starts the groups of the
			// whole chunk.
			ps.start(opened[from:to], errs[from:to])
		}
	})
	for i, o := range opened {
		if errs[i] == nil {
			ps.archive(o.Replica, missing[i].settings)
		}
	}
	return errs
}

// openedReplica is a replica whose files are open and whose group has not started.
type openedReplica struct {
	*Replica
	group multiraft.GroupConfig
}

// start starts the Raft groups of replicas that were opened without an error, and adds its own
// errors to errs.
func (ps *Set) start(opened []*openedReplica, errs []error) {
	var at []int
	var groups []multiraft.GroupConfig
	for i, o := range opened {
		if errs[i] == nil {
			// Register first: once the group runs, clients and other brokers may ask for the
			// partition.
			ps.put(o.group.ID, o.Replica)
			at, groups = append(at, i), append(groups, o.group)
		}
	}
	for n, err := range ps.dirs.startAll(groups) {
		if err != nil {
			// Undo the registration, so that the next Sync tries again.
			o := opened[at[n]]
			ps.put(o.group.ID, nil)
			ps.dirs.undoPlace(o.group.ID)
			errs[at[n]] = fmt.Errorf("start partition %s: %w", o.Name(), errors.Join(err, o.Close()))
		}
	}
}

// place returns the data directory of a replica. If no journal has the replica, place chooses a
// directory. Folders of the partition in the other directories are then left over from a replica
// whose removal or move was interrupted.
func (ps *Set) place(id record.PartitionID, folder string) (*Dir, error) {
	if err := ps.removeLeftoversOf(id); err != nil {
		return nil, err
	}
	if d := ps.dirs.of(id); d != nil {
		return d, nil
	}
	d := ps.dirs.place(id)
	for _, other := range ps.dirs.all {
		if other == d {
			continue
		}
		// No later step deletes them: Sweep keeps the folders of partitions that this broker has.
		if err := other.Disk.RemoveAll(folder); err != nil {
			ps.dirs.undoPlace(id)
			return nil, fmt.Errorf("remove what is left of another replica in %s: %w", other.Path, err)
		}
	}
	return d, nil
}

// openFiles opens the files of a replica and prepares the start of its group.
func (ps *Set) openFiles(r *missingReplica) (*openedReplica, error) {
	t, id := r.topic, r.partition()
	folder := datadir.PartitionFolder(t.Name, id)
	first, err := ps.first(r, id)
	if err != nil {
		return nil, err
	}
	d, err := ps.place(id, folder)
	if err != nil {
		return nil, fmt.Errorf("open partition %s-%d: %w", t.Name, id.Partition, err)
	}
	h := &Replica{Topic: t.Name, number: r.number, ReplicaID: r.id, configured: r.version, on: d, folder: folder}
	h.bucket.Store(r.settings.Tiered)
	who := ps.cfg.Identity
	who.Partition = id
	cfg := partition.Config{
		ID: id, Topic: t.Name, Identity: who, Host: partition.OnHost(d.Host),
		FS: &d.segments, Dir: folder, Shared: d.shared, ProducerExpiration: ps.cfg.ProducerExpiration, CheckRewrite: d.space.checkRewrite,
		BrokerState: ps.brokerState(t.Name), CheckSpace: func(user string, bytes int, internal bool) error { return ps.checkSpace(h, user, bytes, internal) },
		Cache: ps.files, SideBySide: sideBySide, Settings: r.settings, Budget: ps.Budget, Corruption: &ps.Corruption, Now: time.Now, Log: ps.cfg.Log,
		ProducerExpirationMin: func() time.Duration { return ps.view().Settings().ProducerExpiry },
		// h.Partition is set below. Nothing calls Wake before the group has started.
		Wake:   func() { d.pending.add(h) },
		Sealed: func() { d.sealed.Store(true) }, LastSpace: d.space.last.Load, CheckTrim: h.checkTrim,
		Restored: first, Closed: func() error { return ps.view().RefusesRecords(id.Topic) },
		Admit:        func(c fair.Client) { ps.admit(c, d, id) },
		Congested:    d.Host.Congested,
		ReserveSpace: func(user string, bytes int64) error { return ps.dirs.reserveSpace(d, id, user, bytes) },
		Link:         func() logio.LinkState { return ps.view().LinkState(id.Topic) },
	}
	if g, ok := d.Host.Recovered(id); ok {
		// The journal has the group. Its mark says how far the segments go; the start replays the
		// rest.
		cfg.Mark = &g.Mark
	}
	if ps.cfg.Bucket != nil {
		// Another cluster may have been restored from the bucket and own it now. Then this one
		// must not acknowledge records of tiered topics any more.
		cfg.Remote = ps.cfg.Bucket.Remote(t.Name, id, r.settings.CleanupCompact)
		cfg.Fenced = func() bool { return h.Tiered() && ps.cfg.Bucket.Fenced() }
		cfg.Stopped = func() bool { return h.Tiered() && ps.cfg.Bucket.Stopped() }
	}
	if ps.cfg.Source != nil {
		cfg.Source, cfg.Background = ps.cfg.Source, ps.copyInBackground
		cfg.CheckCopy = func(replaced, copied int64) error { return ps.checkCopy(h, replaced, copied) }
		cfg.Replicas = func() []int32 { return ps.others(id) }
	}
	cfg.InSync = func() (up, replicas int) { return ps.InSync(id) }
	if ps.cfg.Pin != nil {
		cfg.Pin = func() (record.Offset, bool) { return ps.cfg.Pin(id) }
	}
	p, err := partition.Open(cfg)
	if err != nil {
		ps.dirs.undoPlace(id)
		return nil, fmt.Errorf("data directory %s: %w", d.Path, err)
	}
	h.Partition = p
	return &openedReplica{h, ps.groupOf(r, p, first)}, nil
}

// groupOf returns the configuration of a replica's Raft group. first is what the partition begins
// with, or nil.
func (ps *Set) groupOf(r *missingReplica, p *partition.Partition, first *partition.RestoredState) multiraft.GroupConfig {
	t, id := r.topic, p.ID()
	// Clients know terms as leader epochs and ignore older ones. So the terms of a new group begin
	// above the last epoch that is known to the controller or, after a restore, to the bucket.
	group := multiraft.GroupConfig{
		ID: id, Replica: r.id, Mark: p.StartMark(), Voters: t.Partitions[id.Partition].Voters(),
		NodeOf:       func(replica uint64) (int32, bool) { return ps.nodeOf(id, replica) },
		Order:        func() []uint64 { return ps.turns(id) },
		StateMachine: p.StateMachine(), Sum: partition.Sum, CopiesFirst: ps.brokerState(t.Name),
		OnLead:    func(l multiraft.Leadership) { ps.Leads.Add(id, l) },
		FloorTerm: uint64(max(t.Partitions[id.Partition].LeaderEpoch, 0)),
	}
	if t.Partitions[id.Partition].Joining() {
		// The group exists already. This replica gets members and log from the leader, and does
		// not vote before.
		group.Origin = multiraft.Joining
	}
	if first != nil {
		group.FloorTerm = max(group.FloorTerm, first.FloorTerm)
	}
	return group
}

// LedBytes returns the bytes on this broker's disks of each partition that it leads.
func (ps *Set) LedBytes() map[record.PartitionID]int64 {
	out := map[record.PartitionID]int64{}
	for _, h := range ps.All() {
		if h.Leadership().Ready {
			out[h.ID()] = h.LocalBytes()
		}
	}
	return out
}

// nodeOf returns the broker that has a replica of a partition.
func (ps *Set) nodeOf(id record.PartitionID, replica uint64) (int32, bool) {
	if p := ps.view().PartitionOf(id); p != nil {
		return p.NodeOf(replica)
	}
	return 0, false
}

// InSync returns how many replicas a partition has, and how many of them are on brokers that are
// up. Unlike Kafka's ISR, this does not look at how far a replica is behind. A replica that a move
// brings in may lack most of the log, so it counts once the move is done.
func (ps *Set) InSync(id record.PartitionID) (up, replicas int) {
	if p := ps.view().PartitionOf(id); p != nil {
		adding := p.Adding()
		for _, node := range p.Nodes() {
			if slices.Contains(adding, node) {
				continue
			}
			if replicas++; ps.up(node) {
				up++
			}
		}
	}
	return up, replicas
}

// brokerState reports whether brokers load their own state from a topic.
func (ps *Set) brokerState(topic string) bool {
	return topic == ps.cfg.SchemasTopic || cluster.InternalTopic(topic) && topic != cluster.AuditLogTopic
}

// archive starts or stops the upload of a partition to the bucket when its topic's settings
// change.
func (ps *Set) archive(h *Replica, s topicconfig.Settings) {
	if ps.cfg.Bucket == nil {
		return
	}
	if s.Tiered && (!h.archived || s.CleanupCompact != h.compacted) {
		h.compacted = s.CleanupCompact
		h.SetRemote(ps.cfg.Bucket.Remote(h.Topic, h.ID(), h.compacted)) // the old one may list replaced objects
	}
	if s.Tiered && h.archived {
		return
	}
	h.archived = s.Tiered
	if s.Tiered {
		ps.cfg.Bucket.Archive(h.Topic, h.Partition)
	} else {
		h.on.checks.revoke(h.ID())
		ps.cfg.Bucket.Discard(h.Topic, h.Partition)
	}
}

// Tiered reports whether acknowledgements of the partition require that this cluster owns the
// bucket.
func (h *Replica) Tiered() bool { return h.bucket.Load() }

// remove stops replicas that do not belong to this broker any more, and deletes their files. The
// journal forgets a replica before its files are deleted. In the other order, a crash in between
// would leave a replica that starts without its records. Objects in the bucket stay. Those of a
// deleted topic are deleted by the leader of the controller (package topics).
func (ps *Set) remove(gone ...*Replica) error {
	errs := make([]error, len(gone))
	var forgets errgroup.Group // at the same time, so that they share flushes
	forgets.SetLimit(endWorkers)
	for i, h := range gone {
		ps.put(h.ID(), nil)
		h.on.checks.revoke(h.ID())
		if ps.cfg.Bucket != nil {
			ps.cfg.Bucket.Drop(h.ID())
		}
		forgets.Go(func() error {
			errs[i] = ps.dirs.remove(h.ID())
			return nil
		})
	}
	_ = forgets.Wait() // the errors are in errs
	for i, h := range gone {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("stop partition %s: %w", h.Name(), errs[i])
			continue
		}
		if err := h.Remove(); err != nil {
			errs[i] = fmt.Errorf("remove partition %s: %w", h.Name(), err)
		} else if !h.Gone() {
			// A step still uses the files, and deletes them when it ends.
			ps.leaving[h.ID()] = h
		}
	}
	return errors.Join(errs...)
}

// Close waits for copies from other replicas, which must have been canceled, and closes all
// partitions. Their groups must have stopped. A partition that fails to close loses nothing: the
// journal has what its segments lack.
func (ps *Set) Close() {
	ps.copying.Wait()
	for _, h := range ps.All() {
		if err := h.Close(); err != nil {
			ps.cfg.Log.Warn("failed to close partition", "partition", h.Name(), "error", err)
		}
	}
}
