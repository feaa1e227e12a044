package group

import (
	"encoding/hex"
	"reflect"
	"testing"
	"time"

	"tidewater/broker/coordinator/share"
)

// goldenShares is a share group with a member, all of whose records are touched.
func goldenShares() *group {
	g := newGroup(&core{}, "g", payer{}, time.UnixMilli(0))
	g.protocol, g.protocolType = &shareGroup{g: g, shares: newShares()}, shareProtocolType
	rack := "r"
	has := []ref{{fakeID("t"), 0}, {fakeID("t"), 2}}
	g.shares().epoch, g.shares().targetEpoch, g.shares().hash = 3, 2, 7
	g.shares().members["m"] = &shareMember{id: "m", rack: &rack, client: Client{ID: "c", Host: "/h"},
		topics: []string{"t"}, epoch: 2, previous: 1, has: has, target: has}
	g.shares().kept[has[0]] = &share.State{Snapshot: 1, Epoch: 2, LeaderEpoch: 3, Start: 4, Created: 5, Written: 6,
		Batches: []share.Batch{{First: 7, Last: 8, Delivery: share.Done, Count: 1}}}
	g.touchAll()
	return g
}

// Shows that records of share groups keep their bytes, which are Kafka's
// (ShareGroupMemberMetadata and so on, and ShareSnapshot), and are read as they were.
func TestShareRecordsAreGolden(t *testing.T) {
	topic := "74000000000000000000000000000000"
	want := []string{
		"000a" + "000167" + "00016d" + " " + "0000" + "0272" + "0263" + "032f68" + "020274" + "00",
		"000b" + "000167" + " " + "0000" + "00000003" + "0000000000000007" + "00",
		"000d" + "000167" + "00016d" + " " + "0000" + "02" + topic + "03" + "00000000" + "00000002" + "00" + "00",
		"000c" + "000167" + " " + "0000" + "00000002" + "00",
		"000e" + "000167" + "00016d" + " " + "0000" + "00000002" + "00000001" + "00" + "02" + topic + "03" + "00000000" + "00000002" + "00" + "00",
		"03a4" + "000167" + topic + "00000000" + " " + "0000" + "00000001" + "00000002" + "00000003" + "0000000000000004" +
			"0000000000000005" + "0000000000000006" +
			"02" + "0000000000000007" + "0000000000000008" + "02" + "0001" + "00" + "01" + "00" + "04" + "00000002",
	}
	g := goldenShares()
	l := loadedShares{}
	for i, r := range g.records() {
		if got := hex.EncodeToString(r.key) + " " + hex.EncodeToString(r.value); i >= len(want) || got != want[i] {
			t.Errorf("record %d is\n%s", i, got)
		}
		d, known, err := decodeRecord(r.key, r.value)
		if err != nil || !known || d.group != "g" {
			t.Fatal(d, known, err)
		}
		l[d.share.recordKey] = d.share
	}
	c := &core{cfg: &Config{}, groups: map[string]*group{}}
	c.cfg.fill()
	again := newGroup(&core{}, "g", payer{}, time.UnixMilli(0))
	c.restoreShares(again, time.UnixMilli(0), l)
	again.shares().members["m"].session = time.Time{}
	if !reflect.DeepEqual(again.shares().shares, g.shares().shares) {
		t.Errorf("read back as %+v", again.shares().shares)
	}
}
