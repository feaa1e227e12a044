package groups

import (
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/record"
	"tidewater/link/source"
)

func TestCopyIsNeverAboveTheMirroredRecords(t *testing.T) {
	for name, c := range map[string]struct {
		mirror  cluster.Mirror
		offset  source.GroupOffset
		want    int64 // 0 is no copy
		pending bool
	}{
		"at the end":        {offset: source.GroupOffset{Offset: 10}, want: 10},
		"ahead":             {offset: source.GroupOffset{Offset: 11}, want: 10, pending: true},
		"open transaction":  {offset: source.GroupOffset{Unstable: true}, pending: true},
		"no leader":         {offset: source.GroupOffset{Partition: 1, Offset: 3}, pending: true},
		"above the cutover": {mirror: cluster.Mirror{State: cluster.MirrorCutOver, Ends: []record.Offset{6}}, offset: source.GroupOffset{Offset: 8}, want: 6},
		"in a rollback": {mirror: cluster.Mirror{State: cluster.MirrorRollingBack, Ends: []record.Offset{6}},
			offset: source.GroupOffset{Offset: 8}, want: 6},
		"recreated topic": {mirror: cluster.Mirror{SourceID: record.TopicID{1}}, offset: source.GroupOffset{Offset: 3}},
	} {
		p := new(follower).newPass()
		got, ok := p.convert("g", c.offset, &c.mirror, record.TopicID{}, logEnds{{}: 10, {Partition: 1}: -1})
		if got.Offset != c.want || ok != (c.want > 0) || len(p.pending) > 0 != c.pending {
			t.Errorf("%s: the copy is %d (%v), pending are %v", name, got.Offset, ok, p.pending)
		}
	}
}

func TestGroupThatIsNotListedWaitsForAFailover(t *testing.T) {
	now := time.Unix(1e9, 0)
	recently, longAgo := now.Add(-5*time.Second), now.Add(-failoverMax)
	for name, c := range map[string]struct {
		listed, confirmed          time.Time
		complete, loading, pending bool
	}{
		"a local group":          {listed: now, complete: true},
		"deleted at the source":  {listed: now, complete: true, confirmed: longAgo},
		"between two brokers":    {listed: now, complete: true, confirmed: recently, pending: true},
		"a broker has just died": {listed: recently, pending: true},
		"a long load":            {listed: longAgo, loading: true, pending: true},
		"the source is lost":     {listed: longAgo, confirmed: longAgo},
	} {
		p := new(follower).newPass()
		p.complete, p.listing.Loading = c.complete, c.loading
		p.listedMs.Store(c.listed.UnixMilli())
		if got := p.isPending(group.Place{Group: "g"}, c.confirmed, now); got != c.pending {
			t.Errorf("%s: pending is %v", name, got)
		}
	}
}
