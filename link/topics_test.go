package link

import (
	"maps"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

func TestSelectionLeavesOutInternalTopics(t *testing.T) {
	all, some := &cluster.Link{Exclude: []string{"test-*"}, Deleted: []string{"gone"}}, &cluster.Link{Topics: []string{"a"}, Prefixes: []string{"_"}}
	for name, want := range map[string][2]bool{
		"a": {true, true}, "b": {true, false}, "_own": {false, true},
		"test-1": {}, "gone": {}, "_schemas": {}, "__consumer_offsets": {}, "..consumer.offsets": {}, "a/b": {},
	} {
		if got := [2]bool{selects(all, name), selects(some, name)}; got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestTableKeepsHistoryAndIgnoresABlock(t *testing.T) {
	got := wantedProperties(&cluster.Link{Table: true},
		map[string]string{"cleanup.policy": "compact", "retention.ms": "1", "max.message.bytes": "78", "compression.type": "gzip", "segment.ms": "soon"})
	want := map[string]string{"cleanup.policy": "compact", "retention.ms": "-1", "retention.bytes": "-1", "remote.storage.enable": "true",
		topicconfig.TableMode: "auto", topicconfig.TableUpsert: "key"}
	if err := dropInvalid(got); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
	if want["retention.ms"] = "long"; dropInvalid(want) == nil {
		t.Error("an invalid retention falls back to this cluster's default")
	}
}

func TestLocalPropertiesWinUntilTheyAreUnset(t *testing.T) {
	got := changedProperties(
		map[string]string{"same": "1", "follows": "1", "local": "9"},
		map[string]string{"same": "1", "follows": "1", "local": "1", "unset": "1"},
		map[string]string{"same": "1", "follows": "2", "local": "2", "unset": "1"})
	if !maps.Equal(got, map[string]string{"follows": "2", "unset": "1"}) {
		t.Errorf("got %v", got)
	}
}

func TestDeletedAndRecreatedSourceTopicsAreNoticed(t *testing.T) {
	m, local := &cluster.Mirror{SourceID: record.TopicID{1}}, &cluster.Topic{Partitions: make([]cluster.Partition, 2)}
	for topic, stops := range map[*sourceTopic]bool{
		nil: true, {id: record.TopicID{2}, partitions: 2}: true, {partitions: 1}: true, {id: m.SourceID, partitions: 3}: false, {err: errNotListed}: false,
	} {
		if cause := sourceChange(m, local, topic); (cause != "") != stops {
			t.Errorf("%+v: the cause is %q", topic, cause)
		}
	}
}

func TestTimeLeftNeedsAFallingLag(t *testing.T) {
	last := topicLag{offsets: 100, at: time.Unix(0, 0)}
	for offsets, want := range map[int64]int64{-1: -1, 0: 0, 80: 20, 100: -1, 120: -1} {
		if got := (topicLag{offsets: offsets, at: time.Unix(5, 0)}).after(last).secondsLeft(); got != want {
			t.Errorf("a lag of %d has %d seconds left, want %d", offsets, got, want)
		}
	}
}
