package replicas

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// Whatever one user does, no disk may get full, and users with far fewer bytes must go on. So the
// last space before a full disk has a limit for the bytes of each user, which falls with it:
//
//	limit = a quarter of the disk × (the part of the last space that is still free)²
//
//  1. Each broker counts the bytes that users send to it, by user and partition (writers.go).
//  2. The broker of a disk divides each replica there by the counts of all brokers, and decides
//     which users the disk refuses. So it does not matter who leads, or has led.
//  3. A leader refuses a user if the disk of any replica does.
//  4. Decisions take time to arrive. Until the next one, a user may add only part of what is left.

const (
	largeUsersEvery = 2 * spaceEvery
	// A disk refuses no smaller user for other leaders. Their partitions can go on without it, so
	// other files on it must not stop everybody.
	smallUserShare, smallUserBytesMax = 1.0 / 64, 4 << 30
	// largestUserShare is the lowest limit that follows from owed space, or from a full disk.
	largestUserShare = 1.0 / 16
	// ampleBytes of available space outlast any burst between two reports.
	ampleBytes = 2 * lastBytesMax

	// internalUser has the partitions to which the broker writes for all users. If these counted for
	// their recent writers, a small user would get the bytes of all others after a restart.
	internalUser = "the store of schemas and offsets"

	largeUserRemedy = "delete topics or records of this user, lower their retention, or enable their tiering; or enlarge the disk"
)

// userLimit returns how many bytes one user may have on a disk, 0 for no limit.
func userLimit(free, total int64) int64 {
	s := diskSpace{total: total}
	from, full := s.bound(lastShare, lastBytesMax), s.bound(fullShare, fullBytesMax)
	if free >= from || from <= full {
		return 0
	}
	left := float64(max(free-full, 0)) / float64(from-full)
	return max(int64(float64(total)/4*left*left), 1)
}

// checkRewrite is partition.Config.CheckRewrite. Compaction writes without the limit of any user.
// So in the last space, a copy must not outgrow its original, and must leave as much as it takes.
// A disk that is full already has no limit for copies that free space.
func (s *diskSpace) checkRewrite(original, copied int64) error {
	free, total := s.read()
	room := free - (&diskSpace{total: total}).bound(fullShare, fullBytesMax)
	if s.userLimit() == 0 || copied <= original && (copied <= room || s.state(time.Now()) == cluster.SpaceFull) {
		return nil
	}
	return fmt.Errorf("the disk is too full for a copy of at least %d KiB: delete topics or records, or enlarge the disk", copied>>10)
}

// limitUsers decides what users may add to the disk. stored returns their bytes on it.
func (s *diskSpace) limitUsers(now time.Time, stored func() map[string]int64) cluster.UserLimit {
	available, total := s.available()
	out := cluster.UserLimit{Refused: map[string]int64{}, BurstBytes: burstBytes(available, total)}
	forLargest, forAll := s.userLimit(), userLimit(s.read())
	if forLargest == 0 && producerLimit(available, total) == 0 {
		return out
	}
	users := stored()
	out.Largest, out.SmallerBurstBytes = largestWriter(users), burstBytes(s.read())
	if forLargest == 0 {
		return out
	}
	var since *overdraft
	if s.state(now) == cluster.SpaceFull { // it has no space to keep, and a majority can go on without it
		forLargest, forAll, out.BurstBytes = int64(largestUserShare*float64(total)), 0, 0
	} else {
		out.LastBytes = max(available-(&diskSpace{total: total}).bound(fullShare, fullBytesMax), 1)
		since = s.beginOverdraft(available, users)
	}
	// Unknown, internal and owed bytes may belong to a far larger user.
	largest := max(users[""], users[internalUser], s.owed.Load()) / 2
	delete(users, "")
	largest = max(largest, users[out.Largest])
	free, _ := s.read()
	for user, bytes := range users {
		if (bytes >= largest || since.overdrawnBy(user, bytes, free)) && bytes > forLargest || forAll > 0 && bytes > forAll {
			out.Refused[user] = bytes
		}
	}
	return out
}

// largestWriter returns the login or link with the most bytes, "" if there is none.
func largestWriter(users map[string]int64) (largest string) {
	var most int64
	for user, bytes := range users {
		if bytes > most && user != "" && user != internalUser {
			largest, most = user, bytes
		}
	}
	return largest
}

// LastSpace returns the fewest bytes that a disk in its last space has left. The disks of all
// brokers count, because they have replicas of the coordinators' logs.
func (ds *Dirs) LastSpace() (bytes int64, limited bool) {
	l := ds.largeUsers.Load()
	if l == nil {
		return 0, false
	}
	bytes = math.MaxInt64
	for _, d := range l.disks {
		if d.LastBytes > 0 {
			bytes, limited = min(bytes, d.LastBytes), true
		}
	}
	return bytes, limited
}

// NearlyFull is cluster.Config.NearlyFull. The controller's store is in the first directory.
func (ds *Dirs) NearlyFull(moreReplicas int) bool {
	available, total := ds.all[0].space.available()
	_, limited := ds.LastSpace()
	return limited || userLimit(available-int64(moreReplicas)*replicaOwedBytes, total) > 0
}

// limitedDisk is a disk of any broker that has a limit for each user.
type limitedDisk struct {
	cluster.UserLimit
	node int32
	// burst is nil for this broker's disks, which have a spaceBudget.
	burst *userBursts
	// ofRefused has the partitions to which a refused user has written. It is nil for other brokers.
	ofRefused map[record.PartitionID]bool
	owedBytes int64 // 0 for other brokers
}

// userBursts counts what users have sent to another broker's disk since its last report.
type userBursts struct {
	bytesMax, smallerBytesMax int64
	largest                   string

	mu   sync.Mutex
	sent map[string]int64
}

// add counts bytes if they fit, and reports whether they do. Negative bytes always fit.
func (b *userBursts) add(user string, bytes int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	sent, most := b.sent[user], b.bytesMax
	if sent < most && isSmaller(user, b.largest) {
		most = max(most, b.smallerBytesMax)
	}
	if bytes > 0 && sent+bytes > most {
		return false
	}
	b.sent[user] = max(sent+bytes, 0)
	return true
}

// has also includes partitions that are newer than the limit, so new topics do not evade it.
func (d *limitedDisk) has(id record.PartitionID, nodes []int32) bool {
	return slices.Contains(nodes, d.node) && !d.Elsewhere[id]
}

func (d *limitedDisk) describe(user string) string {
	return fmt.Sprintf("a disk of broker %d is nearly full, and %s has %d MiB on it; its partitions accept only smaller users",
		d.node, user, d.Refused[user]>>20)
}

// largeUsers is one measurement of the limited disks. Only its bursts change. nil refuses no user.
type largeUsers struct {
	self  int32
	nodes func(record.PartitionID) []int32 // of the replicas
	disks []limitedDisk
	own   []cluster.UserLimit // for the other brokers
}

func (l *largeUsers) report() []cluster.UserLimit {
	if l == nil {
		return nil
	}
	return l.own
}

// watchLargeUsers keeps Dirs.largeUsers up to date until ctx ends.
func (ps *Set) watchLargeUsers(ctx context.Context) error {
	var reports *cluster.FullDisks
	var others []limitedDisk
	var view *cluster.View
	var passwords bool
	return loop.Every(ctx, largeUsersEvery, func() {
		if newest := ps.fullDisks.Load(); newest != reports {
			reports, others = newest, otherDisks(newest.UserLimits(), ps.cfg.Node)
			for _, w := range reports.Writers() {
				ps.dirs.writers.noteUser(w.User)
			}
		}
		if v := ps.view(); v != view {
			view, passwords = v, severalPasswordUsers(v)
		}
		l := &largeUsers{self: ps.cfg.Node, nodes: ps.replicaNodes, disks: slices.Clone(others)}
		if ps.dirs.writers.several.Load() || passwords {
			ps.addOwnDisks(l, reports)
		}
		if len(l.disks) == 0 {
			l = nil
		}
		ps.dirs.largeUsers.Store(l)
	})
}

func (ps *Set) replicaNodes(id record.PartitionID) []int32 {
	if p := ps.view().PartitionOf(id); p != nil {
		return p.Nodes()
	}
	return nil
}

// otherDisks returns the limited disks of the other brokers. All leaders share a disk's burst.
func otherDisks(limits map[int32][]cluster.UserLimit, self int32) (disks []limitedDisk) {
	delete(limits, self)
	for _, node := range slices.Sorted(maps.Keys(limits)) {
		for _, limit := range limits[node] {
			d := limitedDisk{UserLimit: limit, node: node}
			if limit.BurstBytes > 0 {
				leaders := int64(len(limits))
				d.burst = &userBursts{
					bytesMax: max(limit.BurstBytes/leaders, stepBytesMin), smallerBytesMax: limit.SmallerBurstBytes / leaders,
					largest: limit.Largest, sent: map[string]int64{},
				}
			}
			disks = append(disks, d)
		}
	}
	return disks
}

// addOwnDisks decides for the disks of this broker.
func (ps *Set) addOwnDisks(l *largeUsers, reports *cluster.FullDisks) {
	for _, d := range ps.dirs.all {
		d.budget.logins.Store(true) // a disk that only follows owes space, too
		old := d.oldSpares
		d.oldSpares = nil // unless limitUsers asks for the bytes again
		available, total := d.space.available()
		if total == 0 || available >= ampleBytes {
			continue
		}
		var writers []cluster.Writer
		limit := d.space.limitUsers(time.Now(), func() map[string]int64 {
			sizes, next := old.count(ps.bytesIn(d))
			d.oldSpares = next
			writers = append(reports.Writers(), ps.dirs.Writers()...)
			if code := ps.view().TopicByName(cluster.TransformCodeTopic); code != nil {
				id := record.PartitionID{Topic: code.ID}
				writers = withUnknownWriter(writers, id, sizes[id])
			}
			return bytesByUser(sizes, writers)
		})
		d.budget.setLargest(limit.Largest)
		limit.Elsewhere = map[record.PartitionID]bool{}
		for _, other := range ps.dirs.all {
			if other != d {
				for _, id := range ps.dirs.in(other) {
					limit.Elsewhere[id] = true
				}
			}
		}
		l.disks = append(l.disks, limitedDisk{UserLimit: limit, node: ps.cfg.Node, ofRefused: writtenBy(limit.Refused, writers), owedBytes: d.Owed()})
		small := (&diskSpace{total: total}).bound(smallUserShare, smallUserBytesMax)
		limit.Refused = maps.Clone(limit.Refused)
		maps.DeleteFunc(limit.Refused, func(_ string, bytes int64) bool { return bytes <= small })
		l.own = append(l.own, limit)
	}
}

func severalPasswordUsers(v *cluster.View) bool {
	all := v.Credentials()
	return slices.ContainsFunc(all, func(c *cluster.UserCredential) bool { return c.User != all[0].User })
}

// check returns an error if the disk of any replica of a partition refuses the user.
func (l *largeUsers) check(user string, id record.PartitionID) error {
	if l == nil {
		return nil
	}
	for _, d := range l.disks {
		if d.Refused[user] > 0 && d.has(id, l.nodes(id)) {
			return fmt.Errorf("%s: %s", d.describe(user), largeUserRemedy)
		}
	}
	return nil
}

// spend counts a batch for the disks of all followers, or returns an error and counts nothing.
func (l *largeUsers) spend(user string, id record.PartitionID, bytes int64) error {
	if l == nil || user == "" {
		return nil
	}
	nodes := l.nodes(id)
	for i, d := range l.disks {
		if d.burst == nil || !d.has(id, nodes) || d.burst.add(user, bytes) {
			continue
		}
		for _, counted := range l.disks[:i] {
			if counted.burst != nil && counted.has(id, nodes) {
				counted.burst.add(user, -bytes)
			}
		}
		return fmt.Errorf("a disk of broker %d has space for only %d KiB per second from %s: send less, delete topics or records, or enlarge the disk",
			d.node, d.burst.bytesMax>>10, user)
	}
	return nil
}

// AdmitMarker reports whether a user may add a partition to a transaction. The partition must then
// accept the marker, so it counts as a write now. It does not block.
func (ps *Set) AdmitMarker(user string, id record.PartitionID) bool {
	const markerBytes = 128 // a typical size
	if ps.dirs.largeUsers.Load().check(user, id) != nil {
		return false
	}
	ps.dirs.writers.add(cluster.Writer{Partition: id, User: user, Bytes: markerBytes})
	return true
}

// problems names the largest users above the limit of each own disk. Other brokers report theirs.
func (l *largeUsers) problems() (out []problem.Problem) {
	const namedMax = 5
	if l == nil {
		return nil
	}
	for _, d := range l.disks {
		if d.node != l.self {
			continue
		}
		users := slices.SortedFunc(maps.Keys(d.Refused), func(a, b string) int { return cmp.Compare(d.Refused[b], d.Refused[a]) })
		for _, user := range users[:min(len(users), namedMax)] {
			p := problem.Problem{Cause: d.describe(user), Remedy: largeUserRemedy}
			// Owed space explains why a disk with much free space refuses a user.
			if owed := d.owedBytes >> 20; owed > 0 {
				p.Cause += fmt.Sprintf(". %d MiB of its free space are owed to the journal, partitions, groups and transactions of all users", owed)
				p.Remedy += ". Deleting unused topics and groups of any user also helps"
			}
			out = append(out, p)
		}
	}
	return out
}
