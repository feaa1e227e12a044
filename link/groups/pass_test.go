package groups

import (
	"testing"

	"tidewater/broker/cluster"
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
		"recreated topic":   {mirror: cluster.Mirror{SourceID: record.TopicID{1}}, offset: source.GroupOffset{Offset: 3}},
	} {
		p := new(follower).newPass(true, nil)
		got, ok := p.convert("g", c.offset, &c.mirror, map[record.PartitionID]record.Offset{{}: 10, {Partition: 1}: -1})
		if got.Offset != c.want || ok != (c.want > 0) || len(p.pending) > 0 != c.pending {
			t.Errorf("%s: the copy is %d (%v), pending are %v", name, got.Offset, ok, p.pending)
		}
	}
}
