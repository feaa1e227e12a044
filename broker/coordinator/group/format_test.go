package group

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

func unhex(t *testing.T, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// The records are Kafka's bytes, put together by hand from the fields of
// OffsetCommitKey 1, OffsetCommitValue 3 and 1, GroupMetadataKey 2 and
// GroupMetadataValue 3.
func TestRecordsAreKafkas(t *testing.T) {
	instance := "i"
	g := newGroup(&core{}, "g", payer{}, time.UnixMilli(0)).classic()
	g.g.protocolType, g.protocolName, g.generation = "consumer", "range", 5
	m := &member{id: "m", instance: &instance, client: Client{ID: "c", Host: "/h"}, session: 10 * time.Second, rebalance: time.Minute,
		protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte{1, 2}}}}
	g.add(m)
	gone := newGroup(&core{}, "g", payer{}, time.UnixMilli(0)).classic()
	gone.g.protocolType, gone.generation = "consumer", 6
	p := topicPartition{"t", 3}
	now := time.UnixMilli(0x0102)
	for name, c := range map[string]struct {
		got        kv
		key, value string
	}{
		"offset": {offsetRecord("g", p, offset{offset: 7, epoch: 4, metadata: "md", committed: 258, expires: -1}),
			"0001 0001 67 0001 74 00000003",
			"0003 0000000000000007 00000004 0002 6d64 0000000000000102"},
		"offset that expires": {offsetRecord("g", p, offset{offset: 7, epoch: 4, metadata: "", committed: 258, expires: 259}),
			"0001 0001 67 0001 74 00000003",
			"0001 0000000000000007 0000 0000000000000102 0000000000000103"},
		"group": {g.record(now, map[string][]byte{"m": {9}}),
			"0002 0001 67",
			"0003 0008 636f6e73756d6572 00000005 0005 72616e6765 0001 6d 0000000000000102 00000001" +
				"0001 6d 0001 69 0001 63 0002 2f68 0000ea60 00002710 00000002 0102 00000001 09"},
		"empty group": {gone.record(now, nil),
			"0002 0001 67",
			"0003 0008 636f6e73756d6572 00000006 ffff ffff 0000000000000102 00000000"},
	} {
		if !bytes.Equal(c.got.key, unhex(t, c.key)) || !bytes.Equal(c.got.value, unhex(t, c.value)) {
			t.Errorf("%s:\n%x\n%x", name, c.got.key, c.got.value)
		}
		if d, known, err := decodeRecord(c.got.key, c.got.value); err != nil || !known || d.group != "g" {
			t.Errorf("%s: decode: %+v %v %v", name, d, known, err)
		}
		if d, _, err := decodeRecord(c.got.key, nil); err != nil || d.meta != nil || d.offset != nil {
			t.Errorf("%s: tombstone: %+v %v", name, d, err)
		}
	}
}

// Values of newer versions are refused, not guessed; keys of other kinds of
// groups are left alone; version 4 is read.
func TestOtherVersions(t *testing.T) {
	key := offsetKey("g", topicPartition{"t", 0})
	for _, k := range [][]byte{key, groupKey("g")} {
		if _, _, err := decodeRecord(k, []byte{0, 5, 0, 0, 0, 0}); !errors.Is(err, errRecord) {
			t.Errorf("value version 5: %v", err)
		}
		if _, _, err := decodeRecord(k, []byte{0}); !errors.Is(err, errRecord) {
			t.Errorf("value of one byte: %v", err)
		}
	}
	if _, known, err := decodeRecord([]byte{0, 99, 0, 1, 'g'}, nil); known || err != nil {
		t.Errorf("key version 99, of a kind of group to come: %v %v", known, err)
	}
	v := kmsg.NewOffsetCommitValue()
	v.Version, v.Offset, v.LeaderEpoch, v.TopicID = 4, 9, 2, [16]byte{1}
	d, _, err := decodeRecord(key, v.AppendTo(nil))
	if err != nil || d.offset.offset != 9 || d.offset.epoch != 2 {
		t.Errorf("value version 4: %+v %v", d.offset, err)
	}
}

func FuzzDecodeRecord(f *testing.F) {
	o := offsetRecord("g", topicPartition{"t", 1}, offset{offset: 7, epoch: 1, metadata: "m", committed: 5, expires: -1})
	f.Add(o.key, o.value)
	g := newGroup(&core{}, "g", payer{}, time.UnixMilli(0))
	g.classic().add(&member{id: "m"})
	m := g.classic().record(time.UnixMilli(5), nil)
	f.Add(m.key, m.value)
	f.Add(m.key, []byte(nil))
	c := newGroup(&core{}, "g", payer{}, time.UnixMilli(0))
	s := &consumerGroup{g: c, consumers: newConsumers()}
	c.protocol = s
	s.add(&consumer{id: "m", regex: "t", state: memberUnrevoked, held: []ownedPartition{{ref{fakeID("t"), 0}, 1}}, target: []ref{{fakeID("t"), 0}}})
	s.touchMember("m")
	c.touch(epochKey, "")
	c.touch(patternKey, "t")
	for _, r := range c.records() {
		f.Add(r.key, r.value)
	}
	for _, r := range goldenShares().records() {
		f.Add(r.key, r.value)
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, key, value []byte) {
		d, known, err := decodeRecord(key, value)
		if err != nil && !errors.Is(err, errRecord) {
			t.Fatalf("error is not errRecord: %v", err)
		}
		if err != nil || !known {
			return
		}
		// What can be read can be loaded: no member list, however odd, panics.
		var l loader
		var b record.Builder
		b.Add(0, key, value)
		batch, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		var r record.Reader
		if err := errors.Join(l.Take(&r, batch), l.Finish()); err != nil {
			t.Fatal(err)
		}
		c := &core{cfg: &Config{}, groups: map[string]*group{}, loading: true, load: l}
		c.cfg.fill()
		c.Loaded(time.UnixMilli(0))
		c.Step(time.UnixMilli(1 << 40))
		if d.offset != nil && c.groups[d.group] != nil && len(c.groups[d.group].classic().members) > 0 {
			t.Fatal("an offset made a member")
		}
	}))
}
