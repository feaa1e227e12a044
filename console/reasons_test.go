package console

import (
	"strings"
	"testing"
	"time"

	"tidewater/broker/admin"
	"tidewater/console/members"
	"tidewater/console/report"
)

// Each fault gets its own reason, and a healthy group gets none. test/e2e/console/operator.mjs
// causes the faults in a real cluster.
func TestReasonsOfALag(t *testing.T) {
	stuck := report.GroupProgress{Still: 2 * time.Minute, Written: 200, Window: time.Minute}
	for want, change := range map[string]func(*lagInputs){
		"":                                 func(f *lagInputs) { f.row.Lag.Behind.Tone = "ok" },
		"has no leader":                    func(f *lagInputs) { f.row.Log = nil },
		"the group has no members":         func(f *lagInputs) { f.group.Members, f.row.member, f.reading = nil, nil, stuck },
		"its consumer reads 20":            func(f *lagInputs) { f.group.Members, f.row.member = nil, nil },
		"its consumer has committed":       func(f *lagInputs) { f.group, f.row.member, f.reading = nil, nil, stuck },
		"the group is rebalancing":         func(f *lagInputs) { f.group.State, f.reading = "PreparingRebalance", stuck },
		"no member reads it":               func(f *lagInputs) { f.row.member, f.reading = nil, stuck },
		"transaction is open at offset 41": func(f *lagInputs) { f.row.Log.Undecided, f.reading = 959, stuck },
		"a quota throttles the member app": func(f *lagInputs) { f.throttled = true },
		// The open transaction is far ahead, so the member does not wait for it.
		"app has committed nothing there for 2 min":                 func(f *lagInputs) { f.row.Log.Undecided, f.reading = 5, stuck },
		"reads 20 records/s while producers write 200 records/s. A": func(*lagInputs) {},
		"more members do not help":                                  func(f *lagInputs) { f.hot = true },
		"it needs 9.6 s":                                            func(f *lagInputs) { f.reading.Read = 300 },
	} {
		g := &members.Group{State: "Stable", Members: []members.Member{{Client: "app"}}}
		row := &offsetRow{Topic: "t", Partition: 2, Committed: 40, Log: &report.Partition{End: 1000},
			Lag: lag{Records: 960, Behind: tag{Tone: "warn"}}, Reader: "app", member: &g.Members[0]}
		f := lagInputs{group: g, row: row, partitions: 3, reading: report.GroupProgress{Read: 20, Written: 200, Window: time.Minute}}
		change(&f)
		wantReason(t, f.reason(), want)
	}
}

func TestMarkersAreNoReasonOfALag(t *testing.T) {
	row := &offsetRow{Committed: 40, Log: &report.Partition{End: 41}, Lag: lag{Records: 1, Behind: behindByMarkers}}
	wantReason(t, lagInputs{row: row, reading: report.GroupProgress{Still: time.Hour}}.reason(), "")
}

func wantReason(t *testing.T, r reason, want string) {
	t.Helper()
	if want == "" && r != (reason{}) ||
		want != "" && (!strings.HasPrefix(r.Cause, "Partition 2 of t ") || r.Remedy == "" || !strings.Contains(r.Cause+" "+r.Remedy, want)) {
		t.Errorf("got %+v, want %q", r, want)
	}
}

func TestReasonsOfAPartition(t *testing.T) {
	for want, change := range map[string]func(s *admin.PartitionStatus, leader, follower *report.Partition){
		"":                               func(*admin.PartitionStatus, *report.Partition, *report.Partition) {},
		"read because it lacks broker 3": func(s *admin.PartitionStatus, _, _ *report.Partition) { s.Leader, s.Missing = -1, []int32{3} },
		"no answer from broker 3":        func(s *admin.PartitionStatus, _, _ *report.Partition) { s.Missing = []int32{3} },
		"writes wait 2 s for broker 3": func(_ *admin.PartitionStatus, l, _ *report.Partition) {
			l.Waiting, l.Awaited = 2*time.Second, []int32{3}
		},
		"to reach broker 3": func(_ *admin.PartitionStatus, _, f *report.Partition) { f.LogEnd = 0 },
		"send it 90 %":      func(_ *admin.PartitionStatus, l, _ *report.Partition) { l.MeanRate = 1800 },
	} {
		status := admin.PartitionStatus{Topic: "t", Partition: 2, Leader: 1}
		led := []report.Partition{{Topic: "t", Number: 2, Leads: true, End: 1000, EarlierEnd: 500, MeanRate: 300}, {Topic: "t", Leads: true, MeanRate: 200}}
		followed := []report.Partition{{Topic: "t", Number: 2, LogEnd: 900}}
		change(&status, &led[0], &followed[0])
		rs := report.Reports{Brokers: []*report.Report{{Node: 1, Partitions: led}, {Node: 3, Partitions: followed}}}
		wantReason(t, partitionReason(status, rs.Topics()["t"]), want)
	}
}
