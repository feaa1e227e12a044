package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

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
}

func note(list *[]string, text string) {
	if len(*list) < reportedMax && !slices.Contains(*list, text) {
		*list = append(*list, text)
	}
}

// pass copies the offsets of some groups once.
type pass struct {
	*follower
	stable bool // a consumer waits, so an open transaction at the source must end first
	wants  func(group string) bool

	listing   source.GroupListing
	sourceIDs map[string]record.TopicID // of the topics that were looked up; zero if one is gone
	settled   map[string]bool           // groups for which another pass would achieve no more
	pending   map[group.Place]bool      // the exceptions in those groups
	report    Report
}

func (f *follower) newPass(stable bool, wants func(string) bool) *pass {
	return &pass{follower: f, stable: stable, wants: wants,
		sourceIDs: map[string]record.TopicID{}, settled: map[string]bool{}, pending: map[group.Place]bool{}}
}

// isPending reports whether the source answers, and may have a better offset than the copy.
func (p *pass) isPending(at group.Place) bool {
	if _, listed := p.listing.Groups[at.Group]; !listed {
		return p.listing.Loading
	}
	return !p.settled[at.Group] || p.pending[at]
}

// run returns its first error. One broker's failure does not stop the groups of the others.
func (p *pass) run(ctx context.Context) (err error) {
	p.listing, err = p.from.ListGroups(ctx, p.link.SourceCluster, func(id string) bool { return p.wants(id) && !auth.OfTransform(auth.Group, id) })
	byBroker := map[int32][]string{}
	for id, g := range p.listing.Groups {
		byBroker[g.Broker] = append(byBroker[g.Broker], id)
	}
	for broker, ids := range byBroker {
		for some := range slices.Chunk(ids, groupsAtOnce) {
			if failure := p.copy(ctx, broker, some); failure != nil {
				err = cmp.Or(err, failure)
				break
			}
		}
	}
	return err
}

// copy copies some groups of one broker of the source.
func (p *pass) copy(ctx context.Context, broker int32, ids []string) error {
	if err := p.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer p.turn.Release(1)
	v := p.View()
	read, err := p.from.ReadOffsets(ctx, broker, ids, p.stable, func(topic string, partition int32) bool {
		m := followed(v, topic)
		return m != nil && m.Link == p.link.Name && v.PartitionOf(record.PartitionID{Topic: m.Topic, Partition: partition}) != nil
	})
	if err != nil {
		return err
	}
	// Both come after the offsets: a topic that still has its id had it when they were read.
	if err := p.lookUpTopics(ctx, read); err != nil {
		return err
	}
	ends := p.logEnds(ctx, v, read)
	// A cutover may have ended meanwhile, and local records may be below these ends.
	v = p.View()
	offsets := map[string][]group.Commit{}
	for id, g := range read {
		for _, o := range g.Offsets {
			if commit, ok := p.convert(id, o, followed(v, o.Topic), ends); ok {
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
		failure := cmp.Or(g.Err, r.Err)
		if p.settled[id] = !kerr.IsRetriable(failure); failure != nil {
			note(&p.report.Refused, fmt.Sprintf("%s (%v)", id, failure))
		}
		if r.Behind || r.Local && p.listing.Groups[id].Active {
			note(&p.report.BothSides, id)
		}
	}
	return nil
}

// Owner returns the name under which the copies of a link count towards the limits of memory.
func Owner(link string) string { return "Link:" + link }

// convert returns the copy of an offset, if it should have one.
func (p *pass) convert(id string, o source.GroupOffset, m *cluster.Mirror, ends map[record.PartitionID]record.Offset) (_ group.Commit, ok bool) {
	if m == nil || !m.SourceID.IsZero() && m.SourceID != p.sourceIDs[o.Topic] {
		return group.Commit{}, false
	}
	at := group.Place{Group: id, Topic: o.Topic, Partition: o.Partition}
	end, known := ends[record.PartitionID{Topic: m.Topic, Partition: o.Partition}]
	switch cutOver := m.State == cluster.MirrorCutOver; {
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

// lookUpTopics adds the topics of some offsets to sourceIDs.
func (p *pass) lookUpTopics(ctx context.Context, read map[string]source.GroupOffsets) error {
	missing := map[string]bool{}
	for _, g := range read {
		for _, o := range g.Offsets {
			if _, known := p.sourceIDs[o.Topic]; !known {
				missing[o.Topic] = true
			}
		}
	}
	found, err := p.from.TopicIDs(ctx, missing)
	maps.Copy(p.sourceIDs, found)
	return err
}

// logEnds returns the high watermarks of the mirrors of some offsets; -1 if one is not known.
func (p *pass) logEnds(ctx context.Context, v *cluster.View, read map[string]source.GroupOffsets) map[record.PartitionID]record.Offset {
	ends := map[record.PartitionID]record.Offset{}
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
