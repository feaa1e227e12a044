package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/record"
	"tidewater/link/source"
	"tidewater/security/auth"
)

// groupsAtOnce is how many groups are read and stored in one turn. reportedMax limits the lists of
// a Report.
const groupsAtOnce, reportedMax = 100, 20

// Report names some of the groups that need attention.
type Report struct {
	// BothSides have committed here, and are active or further at the source.
	BothSides []string `json:"both_sides,omitempty"`
	// Ahead are further at the source than a mirror topic. Refused have a reason after their names.
	Ahead   []string `json:"ahead,omitempty"`
	Refused []string `json:"refused,omitempty"`
	// Own is only for a rollback. It has, by group, the offsets that clients have committed here.
	Own map[string][]group.Commit `json:"own,omitempty"`
	// Next is where the next page of Own begins.
	Next *group.Cursor `json:"next,omitempty"`
}

func note(list *[]string, text string) {
	if len(*list) < reportedMax && !slices.Contains(*list, text) {
		*list = append(*list, text)
	}
}

// pass copies the offsets of some groups once.
type pass struct {
	*follower
	named source.GroupPartitions // those for which consumers wait

	listing  source.GroupListing
	complete bool                 // all brokers have listed their groups
	settled  map[string]bool      // groups for which another pass would achieve no more
	pending  map[group.Place]bool // the exceptions in those groups
	report   Report
	full     error // a group whose copies found no memory
}

func (f *follower) newPass() *pass {
	return &pass{follower: f, named: source.GroupPartitions{}, settled: map[string]bool{}, pending: map[group.Place]bool{}}
}

// isPending reports whether the source may soon return a better offset than the copy, which it
// last confirmed at the given time.
func (p *pass) isPending(at group.Place, confirmed, now time.Time) bool {
	if _, listed := p.listing.Groups[at.Group]; listed {
		return !p.settled[at.Group] || p.pending[at]
	}
	// No broker lists a group while it moves between two of them, and none reports an error.
	mayMove := now.Sub(confirmed) < failoverMax
	mayFailOver := !p.complete && now.Sub(time.UnixMilli(p.listedMs.Load())) < failoverMax
	return p.listing.Loading || mayMove || mayFailOver
}

// run returns its first error. One broker's failure does not stop the groups of the others.
func (p *pass) run(ctx context.Context, wants func(group string) bool) (err error) {
	p.listing, err = p.from.ListGroups(ctx, p.link.SourceCluster, func(id string) bool { return wants(id) && !auth.OfTransform(auth.Group, id) })
	if p.complete = err == nil; p.complete {
		p.listedMs.Store(time.Now().UnixMilli())
	}
	byBroker := map[int32][]string{}
	for id, g := range p.listing.Groups {
		byBroker[g.Broker] = append(byBroker[g.Broker], id)
	}
	for broker, ids := range byBroker {
		// A group that is too large must be an error, because a cutover ignores the Report.
		err = cmp.Or(err, source.InChunks(ids, groupsAtOnce, func(some []string) error { return p.copy(ctx, broker, some) }))
	}
	return cmp.Or(err, p.full)
}

// copy copies some groups of one broker of the source.
func (p *pass) copy(ctx context.Context, broker int32, ids []string) error {
	if err := p.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer p.turn.Release(1)
	v := p.View()
	read, err := p.from.ReadOffsets(ctx, broker, ids, p.named, func(topic string, partition int32) bool {
		m := followed(v, topic)
		return m != nil && m.Link == p.link.Name && hasPartition(v, m, partition)
	})
	if err != nil {
		return err
	}
	// Both come after the offsets: a topic that still has its id had it when they were read.
	sourceIDs, err := p.from.TopicIDs(ctx, read)
	if err != nil {
		return err
	}
	ends := p.logEnds(ctx, v, read)
	// A cutover may have ended meanwhile, and local records may be below these ends.
	v = p.View()
	offsets := map[string][]group.Commit{}
	for id, g := range read {
		for _, o := range g.Offsets {
			if commit, ok := p.convert(id, o, followed(v, o.Topic), sourceIDs[o.Topic], ends); ok {
				offsets[id] = append(offsets[id], commit)
			}
		}
	}
	if err := p.live.Err(); err != nil { // another follower has taken over
		return err
	}
	results, err := p.Coordinators.Groups.Copy(ctx, Owner(p.link.Name), offsets)
	if err != nil {
		return err
	}
	for id, g := range read {
		r := results[id]
		p.settle(id, g.Err, r.Err)
		if r.Behind || r.Local && p.listing.Groups[id].Active {
			note(&p.report.BothSides, id)
		}
	}
	return nil
}

// settle records how the copy of a group has ended.
func (p *pass) settle(id string, readErr, storeErr error) {
	failure := cmp.Or(readErr, storeErr)
	if p.settled[id] = !kerr.IsRetriable(failure); failure != nil {
		note(&p.report.Refused, fmt.Sprintf("%s (%v)", id, failure))
	}
	// Other groups may have taken the memory. Without its offsets this one could skip records, so its
	// consumers and a cutover must wait.
	if errors.Is(storeErr, kerr.GroupMaxSizeReached) {
		p.settled[id] = false
		p.full = fmt.Errorf("no memory is left for the offsets of group %.200q; delete unused groups on both sides, or raise the setting memory", id)
	}
}

// Owner returns the name under which the copies of a link count towards the limits of memory.
func Owner(link string) string { return "Link:" + link }

// convert returns the copy of an offset, if it should have one.
func (p *pass) convert(id string, o source.GroupOffset, m *cluster.Mirror, sourceID record.TopicID, ends logEnds) (_ group.Commit, ok bool) {
	if m == nil || !m.SourceID.IsZero() && m.SourceID != sourceID {
		return group.Commit{}, false
	}
	at := group.Place{Group: id, Topic: o.Topic, Partition: o.Partition}
	end, known := ends[record.PartitionID{Topic: m.Topic, Partition: o.Partition}]
	switch cutOver := m.State == cluster.MirrorCutOver || m.State == cluster.MirrorRollingBack; {
	case cutOver && int(o.Partition) >= len(m.Ends): // the partition was never mirrored
		return group.Commit{}, false
	case o.Unstable || !known || end < 0:
		p.pending[at] = true
		return group.Commit{}, false
	case cutOver: // from there on, the two sides have different records
		end = min(end, m.Ends[o.Partition])
	case o.Offset > int64(end):
		p.pending[at] = true
		note(&p.report.Ahead, id)
	}
	return group.Commit{Topic: o.Topic, TopicID: m.Topic, Partition: o.Partition, Offset: min(o.Offset, int64(end)), Metadata: o.Metadata}, true
}

// logEnds has high watermarks; -1 if one is not known.
type logEnds map[record.PartitionID]record.Offset

// logEnds returns the ends of the mirrors of some offsets.
func (p *pass) logEnds(ctx context.Context, v *cluster.View, read map[string]source.GroupOffsets) logEnds {
	ends := logEnds{}
	for _, g := range read {
		for _, o := range g.Offsets {
			ends[record.PartitionID{Topic: v.TopicByName(o.Topic).ID, Partition: o.Partition}] = -1
		}
	}
	ids := slices.Collect(maps.Keys(ends))
	for i, end := range p.Coordinators.HighWatermarks(ctx, ids) {
		ends[ids[i]] = end
	}
	return ends
}
