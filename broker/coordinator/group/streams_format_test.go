package group

import (
	"bytes"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The records of streams groups are those that Kafka 4.3's own classes make of the same
// values, byte for byte, and are read back whole.
func TestStreamsRecordsAreKafkas(t *testing.T) {
	rack := "r"
	at := func(subtopology string, p, since int32) task { return task{subtopology, p, since} }
	m := &streamsMember{id: "m", rack: &rack, client: Client{ID: "c", Host: "/h"}, rebalance: time.Minute, topology: 3, process: "p",
		endpoint: &endpoint{"e", 65535}, tags: []keyValue{{"k", "v"}}, epoch: 5, previous: 4, state: memberUnrevoked,
		has:      tasks{{at("0", 0, 2), at("0", 1, 5)}, {at("1", 0, 0)}},
		revoking: tasks{{at("1", 3, 4)}, nil, {at("0", 7, 0)}},
		target:   tasks{{at("0", 0, 0), at("0", 1, 0), at("1", 2, 0)}, {at("1", 0, 0)}}}
	n := &streamsMember{id: "n", client: Client{ID: "c", Host: "/h"}, rebalance: time.Minute, process: "p"}
	now := time.UnixMilli(0)
	g := newGroup(&core{}, "g", payer{}, now)
	g.protocol = &streamsGroup{g: g, streams: newStreams(now)}
	s := g.streams()
	s.members["m"], s.members["n"] = m, n
	s.epoch, s.targetEpoch, s.hash, s.validated, s.standbys = 5, 4, 0x0102030405060708, 3, 1
	s.topology = &topology{Epoch: 3, Subtopologies: []subtopology{{SubtopologyID: "0", SourceTopics: []string{"t", "u"}, RepartitionSinkTopics: []string{"s"},
		StateChangelogTopics:    []kmsg.TopicInfo{{Topic: "c", ReplicationFactor: 2, Configs: []kmsg.TopicInfoConfig{{Key: "k", Value: "v"}}}},
		RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: "r", NumPartitions: 3}},
		CopartitionGroups: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup{{SourceTopics: []int16{0, 1},
			RepartitionSourceTopics: []int16{0}}}}}}
	const settings = "01 19 02 15 6e756d2e7374616e6462792e7265706c69636173 0231 00"
	records := []struct {
		recordKey
		key, value string
	}{
		{recordKey{streamsEpochKey, ""}, "0011000167", "0000 00000005 0102030405060708 02 00 04 00000003" + settings},
		{recordKey{streamsTargetEpochKey, ""}, "0014000167", "0000 00000004 00"},
		{recordKey{streamsMemberKey, "m"}, "001300016700016d", "0000 00 0272 0263 032f68 0000ea60 00000003 0270 01 0265 ffff 00 02 026b 0276 00 00"},
		{recordKey{streamsMemberKey, "n"}, "001300016700016e", "0000 00 00 0263 032f68 0000ea60 00000000 0270 ff 01 00"},
		{recordKey{streamsTargetKey, "m"}, "001500016700016d", "0000 03 0230 03 00000000 00000001 00 0231 02 00000002 00 02 0231 02 00000000 00 01 00"},
		{recordKey{streamsCurrentKey, "m"}, "001600016700016d", "0000 00000005 00000004 02 02 0230 03 00000000 00000001 01 00 09 03 00000002 00000005" +
			"02 0231 02 00000000 00 01 02 0231 02 00000003 01 00 05 02 00000004 01 02 0230 02 00000007 00 00"},
		{recordKey{streamsTopologyKey, ""}, "0017000167", "0000 00000003 02 0230 03 0274 0275 01 02 0263 00000000 0002 02 026b 0276 00 00" +
			"02 0273 02 0272 00000003 0000 01 00 02 03 0000 0001 01 02 0000 00 00 00"},
	}
	l := loadedStreams{}
	for _, c := range records {
		key, value := c.encode("g"), g.protocol.value(c.recordKey)
		if !bytes.Equal(key, unhex(t, c.key)) || !bytes.Equal(value, unhex(t, c.value)) {
			t.Errorf("key version %d %s:\n%x\n%x", c.kind, c.name, key, value)
		}
		d, known, err := decodeRecord(key, value)
		if err != nil || !known || d.group != "g" || d.streams.recordKey != c.recordKey {
			t.Fatalf("decode %d %s: %+v %v %v", c.kind, c.name, d.streams, known, err)
		}
		l[d.streams.recordKey] = d.streams
		if gone, _, err := decodeRecord(key, nil); err != nil || !gone.streams.gone {
			t.Errorf("tombstone %d: %+v %v", c.kind, gone.streams, err)
		}
	}
	s.validated = noEpoch
	if got := g.protocol.value(recordKey{streamsEpochKey, ""}); !bytes.Equal(got, unhex(t, "0000 00000005 0102030405060708 01"+settings)) {
		t.Errorf("without a validated topology: %x", got)
	}

	c := newCore(&Config{}, now)
	c.cfg.fill()
	c.restoreStreams("g", now, false, l)
	for _, r := range records {
		if got := c.groups["g"].protocol.value(r.recordKey); !bytes.Equal(got, unhex(t, r.value)) {
			t.Errorf("%v after a load:\n%x\n%s", r.recordKey, got, r.value)
		}
	}
}
