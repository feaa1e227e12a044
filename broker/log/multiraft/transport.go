package multiraft

import (
	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// Message is one raft message between two replicas of a group.
type Message struct {
	Group record.PartitionID
	Node  int32 // the broker it goes to
	raftpb.Message
}

// Transport carries messages to other brokers. It may drop, delay and reorder them. Shard loops
// call Send, so it must not block. The caller reuses the slice after Send returns, but never
// changes what the messages point to.
type Transport interface {
	Send(messages []Message)
}

// noTransport drops all messages: a single broker has no peers.
type noTransport struct{}

func (noTransport) Send([]Message) {}
