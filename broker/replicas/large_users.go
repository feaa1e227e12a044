package replicas

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// One user must not fill a disk for all others. So the last space before a full disk has a limit
// for the bytes of each user, which falls with that space:
//
//	limit = a quarter of the disk × (the part of the last space that is still free)²
//
// The largest user stops first, and the smallest only when the disk is full. Topics have no owners,
// so a partition counts for the users who have produced to it lately. Only its leader has that
// information. So each leader adds up its own partitions, also for the disks of their followers.

const (
	largeUsersEvery = 2 * spaceEvery
	// smallUserShare is the lowest limit that a disk sets for other leaders. Their partitions can
	// go on without it, so other files on it must not stop their small users. Nor must owed space.
	smallUserShare = 1.0 / 64
	// A replica remembers writersMax users. It halves their bytes when the sum is writersBytesMax.
	writersMax, writersBytesMax = 8, 1 << 30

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

// userLimits returns the limits of this broker's disks, but at least shareMin of each disk. A full
// disk has none, because the rules of full_disk.go apply to it.
func (ds *Dirs) userLimits(shareMin float64) (out []cluster.UserLimit) {
	for _, d := range ds.all {
		_, total := d.space.read()
		bytes := d.space.userLimit()
		if bytes == 0 || d.Full() {
			continue
		}
		limit := cluster.UserLimit{Bytes: max(bytes, int64(shareMin*float64(total))), Elsewhere: map[record.PartitionID]bool{}}
		for _, other := range ds.all {
			if other != d {
				for _, id := range ds.in(other) {
					limit.Elsewhere[id] = true
				}
			}
		}
		out = append(out, limit)
	}
	return out
}

// LastSpace returns the fewest bytes that a disk with a limit for users has left until it is full.
func (ds *Dirs) LastSpace() (bytes int64, limited bool) {
	if ds.largeUsers.Load() == nil {
		return 0, false
	}
	bytes = math.MaxInt64
	for _, d := range ds.all {
		if free, total := d.space.available(); userLimit(free, total) > 0 && !d.full.Load() {
			bytes, limited = min(bytes, free-(&diskSpace{total: total}).bound(fullShare, fullBytesMax)), true
		}
	}
	return bytes, limited
}

// NearlyFull is cluster.Config.NearlyFull. The controller's store is in the first directory.
func (ds *Dirs) NearlyFull(moreReplicas int) bool {
	available, total := ds.all[0].space.available()
	return userLimit(available-int64(moreReplicas)*replicaOwedBytes, total) > 0
}

// recentWriters counts what users have sent to a replica. It is safe for concurrent use.
type recentWriters struct {
	mu    sync.Mutex
	users []writerBytes
	total int64 // includes forgotten users, and clients without a login

	trims atomic.Int64 // in the last space, since the last add
}

type writerBytes struct {
	user  string
	bytes int64
}

func (w *recentWriters) add(user string, bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.total >= writersBytesMax {
		w.total /= 2
		for i := range w.users {
			w.users[i].bytes /= 2
		}
	}
	w.total += int64(bytes)
	w.trims.Store(0)
	switch i := slices.IndexFunc(w.users, func(u writerBytes) bool { return u.user == user }); {
	case user == "":
	case i >= 0:
		w.users[i].bytes += int64(bytes)
	case len(w.users) < writersMax:
		w.users = append(w.users, writerBytes{user, int64(bytes)})
	default:
		slices.SortFunc(w.users, func(a, b writerBytes) int { return cmp.Compare(a.bytes, b.bytes) })
		w.users[0] = writerBytes{user, int64(bytes)}
	}
}

// split divides the bytes of the replica among its users. It calls stored only if there are any.
func (w *recentWriters) split(stored func() int64) []writerBytes {
	w.mu.Lock()
	users, total := slices.Clone(w.users), w.total
	w.mu.Unlock()
	if len(users) > 0 {
		scale := float64(stored()) / float64(total)
		for i := range users {
			users[i].bytes = int64(math.Round(scale * float64(users[i].bytes)))
		}
	}
	return users
}

// limitedDisk is a disk of any broker that has a limit for each user.
type limitedDisk struct {
	cluster.UserLimit
	node   int32
	stored map[string]int64 // bytes by user
}

// has also includes partitions that are newer than the limit, so new topics do not evade it.
func (d *limitedDisk) has(v *cluster.View, id record.PartitionID) bool {
	p := v.PartitionOf(id)
	return p != nil && !d.Elsewhere[id] && slices.Contains(p.Nodes(), d.node)
}

func (d *limitedDisk) describe(user string) string {
	return fmt.Sprintf("a disk of broker %d is nearly full, and %s has %d MiB on it; partitions that need it accept only users with less than %d MiB",
		d.node, user, d.stored[user]>>20, d.Bytes>>20)
}

// largeUsers is one measurement of the limited disks. It does not change. nil refuses no user.
type largeUsers struct {
	view  func() *cluster.View
	disks []limitedDisk
}

// watchLargeUsers keeps Dirs.largeUsers up to date until ctx ends.
func (ps *Set) watchLargeUsers(ctx context.Context) error {
	return loop.Every(ctx, largeUsersEvery, func() { ps.dirs.largeUsers.Store(ps.measureUsers()) })
}

// measureUsers returns nil if no disk has a limit, or the cluster does not have several users.
func (ps *Set) measureUsers() *largeUsers {
	limits := ps.fullDisks.Load().UserLimits()
	limits[ps.cfg.Node] = ps.dirs.userLimits(0)
	var disks []limitedDisk
	for _, node := range slices.Sorted(maps.Keys(limits)) {
		for _, limit := range limits[node] {
			disks = append(disks, limitedDisk{limit, node, map[string]int64{}})
		}
	}
	if len(disks) == 0 {
		return nil
	}
	v, writers := ps.view(), map[string]bool{}
	for _, h := range ps.All() {
		for _, w := range h.writers.split(h.RequiredBytes) {
			writers[w.user] = true
			for _, d := range disks {
				if d.has(v, h.ID()) {
					d.stored[w.user] += w.bytes
				}
			}
		}
	}
	delete(writers, internalUser)
	if len(writers) < 2 && !severalPasswordUsers(v) {
		return nil
	}
	return &largeUsers{ps.view, disks}
}

func severalPasswordUsers(v *cluster.View) bool {
	all := v.Credentials()
	return slices.ContainsFunc(all, func(c *cluster.UserCredential) bool { return c.User != all[0].User })
}

// check returns an error if the user is above the limit on so many disks of a partition that the
// others are no majority. Fewer disks may fill: the partition then goes on without them.
func (l *largeUsers) check(user string, id record.PartitionID) error {
	if l == nil {
		return nil
	}
	v, limited, last := l.view(), 0, int32(-1)
	for i := range l.disks { // sorted by broker; a new partition is on all disks of its broker
		d := &l.disks[i]
		if d.node == last || d.stored[user] <= d.Bytes || !d.has(v, id) {
			continue
		}
		if limited, last = limited+1, d.node; 2*limited >= len(v.PartitionOf(id).Nodes()) {
			return fmt.Errorf("%s: %s", d.describe(user), largeUserRemedy)
		}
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
	// A follower counts no records, so this user would get the bytes of all others there.
	if h, err := ps.Get(id); err == nil && h.Leadership().Leading {
		h.writers.add(user, markerBytes)
	}
	return true
}

// problems names the largest users above the limit of each disk.
func (l *largeUsers) problems() (out []problem.Problem) {
	const namedMax = 5
	if l == nil {
		return nil
	}
	for _, d := range l.disks {
		users := slices.SortedFunc(maps.Keys(d.stored), func(a, b string) int { return cmp.Compare(d.stored[b], d.stored[a]) })
		for _, user := range users[:min(len(users), namedMax)] {
			if d.stored[user] > d.Bytes {
				out = append(out, problem.Problem{Cause: d.describe(user), Remedy: largeUserRemedy})
			}
		}
	}
	return out
}
