package verify

import (
	"testing"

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
