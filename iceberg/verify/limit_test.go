package verify

import (
	"strings"
	"testing"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/internal/topicconfig"
)

// Rounds, a replay and verify agree that a record over the limit is a dead letter, also in the mode
// that has no others, and after a restart.
func TestRecordOverTheLimitIsADeadLetter(t *testing.T) {
	a := &autoTable{world: newWorld(t, false), log: icebergtest.NewPartition(topicID, 0)}
	for range 2 {
		a.setMode(topicconfig.ModeKeyValue, "")
		a.add("before", string(make([]byte, mode.RecordBytesMax+1)), "after")
	}
	if r, err := a.writer.Maintain(t.Context(), maintain.Job{Kind: maintain.JobReplay}); err != nil || r.Letters != 0 || r.Left != 2 {
		t.Errorf("the replay reports %+v, %v", r, err)
	}
	if r := a.verify(a.log); !r.OK() {
		t.Error(r.Differences)
	}
}

// Like any invalid record, one over the limit leaves its key without a row.
func TestRecordOverTheLimitRemovesTheRowOfItsKey(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.topic.Upsert = mode.ByKey{}
	c := d.committer()
	for _, value := range [][]byte{[]byte(`{"id": 1}`), make([]byte, mode.RecordBytesMax)} {
		d.parts[0].Append(icebergtest.Rec{Key: []byte("k"), Value: value})
		d.drain(c)
	}
	if r := d.report(); !r.OK() || len(d.table()) != 0 {
		t.Error(r.Differences, d.table())
	}
}

// A long partition value makes a dead letter, which a replay adds once the spec allows it.
func TestLongPartitionValueIsADeadLetter(t *testing.T) {
	a := &autoTable{world: newWorld(t, false), log: icebergtest.NewPartition(topicID, 0)}
	for replayed, spec := range []string{"kafka_value", "truncate(4, kafka_value)"} {
		a.writer = a.committer(a.log, commit.Topic{Mode: a.mode, DeadOnDemand: true, PartitionSpec: spec})
		a.add("before", strings.Repeat("x", columns.PartitionBytesMax+1), "after")
		if r := a.verify(a.log); !r.OK() {
			t.Error(spec, r.Differences)
		}
		r, err := a.writer.Maintain(t.Context(), maintain.Job{Kind: maintain.JobReplay})
		if err != nil || int(r.Letters) != replayed || int(r.Left) != 1-replayed {
			t.Errorf("%s: the replay reports %+v, %v", spec, r, err)
		}
	}
	// The rows from under another spec stay valid.
	a.writer = a.committer(a.log, commit.Topic{Mode: a.mode, PartitionSpec: "kafka_value"})
	a.add("last")
	if r := a.verify(a.log); !r.OK() {
		t.Error(r.Differences)
	}
}

func TestLongPartitionValueRemovesTheRowOfItsKey(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.topic.Upsert, d.topic.PartitionSpec = mode.ByKey{}, "s"
	c := d.committer()
	for _, s := range []string{"a", strings.Repeat("x", columns.PartitionBytesMax+1)} {
		d.parts[0].Append(icebergtest.Rec{Key: []byte("k"), Value: []byte(`{"id": 1, "s": "` + s + `"}`)})
		d.drain(c)
	}
	if r := d.report(); !r.OK() || r.Partitions[0].Rows != 0 {
		t.Error(r.Differences, r.Partitions)
	}
}
