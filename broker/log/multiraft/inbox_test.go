package multiraft

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

func TestLargeEntriesLeaveInboxSpace(t *testing.T) {
	all := func(record.PartitionID) bool { return true }
	data := make([]byte, EntryBytesMaxDefault)
	appendOf := func(bytes int) []Message {
		return []Message{{Message: raftpb.Message{Type: raftpb.MsgApp, Entries: []raftpb.Entry{{Data: data[:bytes]}}}}}
	}
	b := newInbox(1, func() int64 { return 1 })
	for _, bytes := range []int{len(data), 1 << 20, 64 << 10, 1 << 10} {
		if dropped := b.receive(slices.Repeat(appendOf(bytes), 2000), all); dropped == 0 || dropped == 2000 {
			t.Errorf("%d of 2000 entries of %d bytes were dropped, want some", dropped, bytes)
		}
	}
	if b.receive([]Message{{Message: raftpb.Message{Type: raftpb.MsgHeartbeat}}}, all) > 0 {
		t.Error("a heartbeat was dropped")
	}
	if b.messageBytes > messageQueueBytesMax {
		t.Errorf("%d bytes wait", b.messageBytes)
	}
}
