package group

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The records of groups of the consumer protocol are those that Kafka 4.3's own
// classes make of the same values, byte for byte, and are read back whole.
func TestConsumerRecordsAreKafkas(t *testing.T) {
	instance, rack := "i", "r"
	at := func(topic string, p int32) ref { return ref{fakeID(topic), p} }
	m := &consumer{id: "m", instance: &instance, client: Client{ID: "c", Host: "/h"}, topics: []string{"t", "u"}, regex: "x.*",
		rebalance: time.Minute, assignor: "range", epoch: 5, previous: 4, state: memberUnrevoked,
		held: []ownedPartition{{at("t", 0), 2}, {at("t", 1), 5}}, revoking: []ownedPartition{{at("u", 3), 4}},
		target: []ref{at("t", 0), at("t", 1), at("u", 3)}}
	n := &consumer{id: "n", rack: &rack, client: Client{ID: "c", Host: "/h"}, rebalance: time.Minute,
		classic: &classicMetadata{session: 10 * time.Second, protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte{1, 2}}}}}
	g := newGroup(&core{}, "g", payer{}, time.UnixMilli(0))
	g.protocol = &consumerGroup{g: g, consumers: newConsumers()}
	g.consumers().add(m)
	g.consumers().add(n)
	g.consumers().epoch, g.consumers().targetEpoch, g.consumers().hash = 5, 4, 0x0102030405060708
	g.consumers().patterns["x.*"] = &pattern{topics: []string{"x", "xy"}, at: 258}
	for _, c := range []struct {
		recordKey
		key, value string
	}{
		{recordKey{epochKey, ""}, "0003000167", "0000 00000005 01 00 08 0102030405060708"},
		{recordKey{targetEpochKey, ""}, "0006000167", "0000 00000004 00"},
		{recordKey{memberKey, "m"}, "000500016700016d", "0000 0269 00 0263 032f68 03 0274 0275 04782e2a 0000ea60 0672616e6765 00"},
		{recordKey{memberKey, "n"}, "000500016700016e",
			"0000 00 0272 0263 032f68 01 01 0000ea60 00 01 00 11 01 00002710 02 0672616e6765 030102 00 00"},
		{recordKey{targetKey, "m"}, "000700016700016d",
			"0000 03 74000000000000000000000000000000 03 00000000 00000001 00 75000000000000000000000000000000 02 00000003 00 00"},
		{recordKey{currentKey, "m"}, "000800016700016d",
			"0000 00000005 00000004 01 02 74000000000000000000000000000000 03 00000000 00000001 01 00 09 03 00000002 00000005" +
				"02 75000000000000000000000000000000 02 00000003 01 00 05 02 00000004 00"},
		{recordKey{patternKey, "x.*"}, "00100001670003782e2a", "0000 03 0278 037879 0000000000000000 0000000000000102 00"},
	} {
		key, value := c.encode("g"), g.protocol.value(c.recordKey)
		if !bytes.Equal(key, unhex(t, c.key)) || !bytes.Equal(value, unhex(t, c.value)) {
			t.Errorf("key version %d %s:\n%x\n%x", c.kind, c.name, key, value)
		}
		d, known, err := decodeRecord(key, value)
		if err != nil || !known || d.group != "g" || d.consumer.recordKey != c.recordKey {
			t.Errorf("decode %d %s: %+v %v %v", c.kind, c.name, d.consumer, known, err)
		}
		if gone, _, err := decodeRecord(key, nil); err != nil || !gone.consumer.gone {
			t.Errorf("tombstone %d: %+v %v", c.kind, gone.consumer, err)
		}
	}
	before := map[recordKey][]byte{}
	l := loadedConsumers{}
	for _, k := range []recordKey{{epochKey, ""}, {targetEpochKey, ""}, {memberKey, "m"}, {memberKey, "n"},
		{targetKey, "m"}, {currentKey, "m"}, {patternKey, "x.*"}} {
		before[k] = g.protocol.value(k)
		_, r, err := decodeConsumer(k.encode("g"), before[k])
		if err != nil {
			t.Fatal(err)
		}
		l[r.recordKey] = r
	}
	c := newCore(&Config{}, time.UnixMilli(0))
	c.cfg.fill()
	c.restoreConsumers(g, time.UnixMilli(0), l)
	for k, want := range before {
		if got := g.protocol.value(k); !reflect.DeepEqual(got, want) {
			t.Errorf("%v after a load:\n%x\n%x", k, got, want)
		}
	}
}
