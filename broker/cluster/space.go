package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/internal/record"
)

// Leadership follows disk space. A leader whose disk is full refuses every write, while
// followers with space could take them. So the controller's leader asks all brokers once a
// second where they have space, and moves leadership, its own included:
//
//	disk of the leader     what happens
//	────────────────────   ──────────────────────────────────────────────────────────
//	enough                 nothing
//	full                   an in-sync replica whose disk has space leads within seconds
//	regained space         nothing for a minute; then the preferred replica leads again
//
// The brokers measure, and the controller only compares. So a new leader of the controller has all
// facts after its first round. The controller's log has none of them: it may be on the full disk.

// Space says whether a leader can write to a disk.
type Space byte

// The values are what brokers send (docs/formats/controller.md), best first.
const (
	SpaceEnough Space = iota
	// SpaceRegained: there is space, but there was none less than a minute ago. Such a replica leads
	// only if no better one can. Otherwise a disk that fills again at once would make leaders move back
	// and forth. A broker that is not ready for clients reports this value, too.
	SpaceRegained
	SpaceFull
)

// DiskSpace is the disk space for each replica of one broker. A broker with several data
// directories has replicas on different disks.
type DiskSpace struct {
	// Most is the value for all replicas that are not in Others.
	Most   Space                        `cbor:"1,keyasint,omitempty"`
	Others map[record.PartitionID]Space `cbor:"2,keyasint"`
	// UserLimits has an entry for each disk that one of several users could fill soon.
	UserLimits []UserLimit `cbor:"3,keyasint,omitempty"`
	// Writers is sent only on request, for the partitions of the broker that asks.
	Writers []Writer `cbor:"4,keyasint,omitempty"`
}

// UserLimit says what the leaders may write to a disk for each user.
type UserLimit struct {
	// Elsewhere has the replicas on the other disks of the broker.
	Elsewhere map[record.PartitionID]bool `cbor:"2,keyasint"`
	// Refused has the users who may add nothing, with their bytes on the disk.
	Refused map[string]int64 `cbor:"3,keyasint"`
	// BurstBytes is what each other user may add until the next report, 0 for no limit.
	BurstBytes int64 `cbor:"4,keyasint,omitempty"`
	// LastBytes is what remains of the last space. It is 0 before that space, and on a full disk.
	LastBytes int64 `cbor:"5,keyasint,omitempty"`
	// Largest is the user with the most bytes on a nearly full disk. If it is set, each other user may
	// exceed BurstBytes with one batch, up to SmallerBurstBytes.
	Largest           string `cbor:"6,keyasint,omitempty"`
	SmallerBurstBytes int64  `cbor:"7,keyasint,omitempty"`
}

// Writer says how much a user has sent to a partition through one broker lately.
type Writer struct {
	Partition record.PartitionID `cbor:"1,keyasint"`
	User      string             `cbor:"2,keyasint,omitempty"`
	Bytes     int64              `cbor:"3,keyasint,omitempty"`
}

func (s *DiskSpace) of(id record.PartitionID) Space {
	if one, ok := s.Others[id]; ok {
		return one
	}
	return s.Most
}

// spaceReports are the last answers of the brokers, by node.
type spaceReports map[int32]DiskSpace

// rank orders the replicas of a partition by how well their disks suit a leader, 0 first.
func (s spaceReports) rank(node int32, id record.PartitionID) int {
	a, heard := s[node]
	switch {
	case s == nil: // disk space is not measured in this cluster
		return int(SpaceEnough)
	case !heard:
		return int(SpaceFull)
	}
	return int(a.of(id))
}

// full reports whether the disk of a replica is known to be full.
func (s spaceReports) full(node int32, id record.PartitionID) bool {
	a, heard := s[node]
	return heard && a.of(id) == SpaceFull
}

// heirs returns the replicas that should replace the leader of a partition, best first, or none if
// the leader should stay. It returns several if each of them is better than the leader. The first
// one that is in sync gets the leadership.
func (s spaceReports) heirs(v *View, id record.PartitionID, p *Partition) []uint64 {
	full := s.full(p.Leader, id)
	rank := func(r Replica) int {
		if r.Node == p.Leader && !full {
			// The minute after a full disk keeps a replica from becoming leader, not a leader from staying.
			return int(SpaceEnough)
		}
		return s.rank(r.Node, id)
	}
	fit := slices.DeleteFunc(slices.Clone(p.Target()), func(r Replica) bool { return !v.eligible(p, r) })
	// The sort is stable, so of equal replicas the preferred one comes first. If all disks have space,
	// or none has, disk space therefore changes nothing.
	slices.SortStableFunc(fit, func(a, b Replica) int { return rank(a) - rank(b) })
	i := slices.IndexFunc(fit, func(r Replica) bool { return r.Node == p.Leader })
	switch {
	case i < 0: // the leader may not lead, for example because its broker is in maintenance
		return idsOf(fit)
	case i > 0 && !full:
		// The leader can do its work. Only the best replica is worth the interruption.
		return idsOf(fit[:1])
	}
	// The disk is full, so every better replica will do. Or the leader is the best one (i is 0), and
	// stays.
	return idsOf(fit[:i])
}

const (
	// spaceEvery is how often the controller's leader asks for disk space. spaceTimeout bounds the
	// answer, since the other duties wait for it.
	spaceEvery   = time.Second
	spaceTimeout = time.Second
)

// space asks all brokers for their disk space. If this broker's disk is full, another one should
// lead the controller: every change of the cluster is a write on the leader's disk.
func (d *leaderTasks) space(ctx context.Context, now time.Time) error {
	c := d.c
	if c.cfg.Space == nil || c.cfg.Peers == nil || now.Sub(d.spacedAt) < spaceEvery {
		return nil
	}
	d.spacedAt = now
	s := c.askSpaces(ctx, d.spaces, false)
	d.spaces = s
	if !s.full(c.cfg.Node, GroupID()) {
		return nil
	}
	return c.cede(ctx, s, false)
}

// askSpaces asks all brokers that are online, in parallel. If one does not answer, its last answer
// stays. The answers of offline brokers are dropped, except for their writers: the other disks
// still have those records.
func (c *Controller) askSpaces(ctx context.Context, before spaceReports, writers bool) spaceReports {
	ctx, stop := context.WithTimeout(ctx, spaceTimeout)
	defer stop()
	heard := spaceReports{}
	var mu sync.Mutex // guards heard
	var asking sync.WaitGroup
	for _, b := range c.View().Brokers() {
		if last, ok := before[b.ID]; ok && !b.Offline {
			heard[b.ID] = last
		} else if len(last.Writers) > 0 {
			heard[b.ID] = DiskSpace{Writers: last.Writers}
		}
	}
	for _, b := range c.View().Brokers() {
		if b.Offline {
			continue
		}
		asking.Go(func() {
			a, err := c.spaceOf(ctx, b.ID, writers)
			if err != nil {
				c.cfg.Log.Debug("broker does not tell its disk space", "broker", b.ID, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			heard[b.ID] = a
		})
	}
	asking.Wait()
	return heard
}

// spacesFor asks all brokers once, without regard to earlier answers.
func (c *Controller) spacesFor(ctx context.Context) spaceReports {
	if c.cfg.Space == nil || c.cfg.Peers == nil {
		return nil
	}
	return c.askSpaces(ctx, nil, false)
}

// FullDisks says which replicas are on full disks.
type FullDisks struct{ reports spaceReports }

// Has reports whether a broker's replica of a partition is on a full disk.
func (f *FullDisks) Has(node int32, id record.PartitionID) bool { return f.reports.full(node, id) }

// UserLimits returns a new map with the limits of each broker. f may be nil.
func (f *FullDisks) UserLimits() map[int32][]UserLimit {
	limits := map[int32][]UserLimit{}
	if f != nil {
		for node, s := range f.reports {
			limits[node] = s.UserLimits
		}
	}
	return limits
}

// Writers returns a new list of what the other brokers have counted. f may be nil.
func (f *FullDisks) Writers() (all []Writer) {
	if f != nil {
		for _, s := range f.reports {
			all = append(all, s.Writers...)
		}
	}
	return all
}

// FullDisks asks all brokers for their disk space, and for their writers if writers is true. It
// returns nil if none reports a full disk, a limit or a writer. before is the last result.
func (c *Controller) FullDisks(ctx context.Context, before *FullDisks, writers bool) *FullDisks {
	if c.cfg.Space == nil || c.cfg.Peers == nil {
		return nil
	}
	reports := c.askSpaces(ctx, cmp.Or(before, &FullDisks{}).reports, writers)
	for _, s := range reports {
		if s.Most == SpaceFull || len(s.UserLimits)+len(s.Writers) > 0 || slices.Contains(slices.Collect(maps.Values(s.Others)), SpaceFull) {
			return &FullDisks{reports}
		}
	}
	return nil
}

// spaceOf returns the disk space of one broker, which may be this one.
func (c *Controller) spaceOf(ctx context.Context, node int32, writers bool) (DiskSpace, error) {
	if node == c.cfg.Node {
		return c.ownSpace(), nil
	}
	var request []byte
	if writers {
		request = []byte{1}
	}
	b, err := c.callNode(ctx, node, MethodSpace, request)
	if err != nil {
		return DiskSpace{}, err
	}
	return decode[DiskSpace](b)
}

// ownSpace returns this broker's report. While the broker is not ready, its replicas should lead
// only if no other can: producers would wait until it serves them.
func (c *Controller) ownSpace() DiskSpace {
	s := c.cfg.Space()
	if c.cfg.Readiness == nil || c.cfg.Readiness() == nil {
		return s
	}
	s.Most, s.Others = max(s.Most, SpaceRegained), maps.Clone(s.Others)
	for id, space := range s.Others {
		s.Others[id] = max(space, SpaceRegained)
	}
	return s
}

func (c *Controller) handleSpace(_ context.Context, from int32, request []byte) ([]byte, error) {
	s, v := c.ownSpace(), c.View()
	if len(request) > 0 && c.cfg.Writers != nil {
		s.Writers = slices.DeleteFunc(c.cfg.Writers(), func(w Writer) bool {
			p := v.PartitionOf(w.Partition)
			return p == nil || !slices.Contains(p.Nodes(), from)
		})
	}
	return encode(s), nil
}

// UnmarshalCBOR implements cbor.Unmarshaler. It refuses unknown values.
func (s *Space) UnmarshalCBOR(b []byte) error {
	err := decoder.Unmarshal(b, (*byte)(s))
	if err == nil && *s > SpaceFull {
		return fmt.Errorf("disk space %d is not known", *s)
	}
	return err
}
