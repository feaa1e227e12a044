package membership

import (
	"context"
	"errors"
	"time"

	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
)

// meetWithin is how long brokers may take to find each other after a start.
const meetWithin = 3 * time.Second

// signWithin limits the wait for an answer. No answer in this time means nothing: heartbeats
// decide.
const signWithin = 100 * time.Millisecond

// MeetPeers reports to the Raft groups which brokers are up, from now on.
func (m *Member) MeetPeers(dirs *replicas.Dirs) {
	if m.Alone() {
		return
	}
	m.receiver.Store(dirs)
	m.Network.Watch(func(node int32, boot uint64, up bool) {
		if up {
			m.cfg.Log.Info("broker is up", "peer", node)
			dirs.PeerUp(node, boot)
		} else {
			m.cfg.Log.Info("broker is down; its partitions elect new leaders", "peer", node)
			dirs.PeerDown(node)
		}
	})
}

// Up reports whether a broker answers heartbeats, as far as this one knows.
func (m *Member) Up(node int32) bool {
	if node == m.cfg.Node {
		return true
	}
	if m.Alone() {
		return false
	}
	_, ok := m.Network.Up(node)
	return ok
}

// Alive reports whether a broker is up, for clients. Right after a start no broker has been heard
// yet, so all count as up.
func (m *Member) Alive(node int32) bool {
	return m.Up(node) || !m.Alone() && time.Since(m.cfg.Started) < meetWithin
}

// Answers asks another broker for an answer. It returns false if the process has ended, or nothing
// listens at its address. Heartbeats may not have noticed that yet.
func (m *Member) Answers(ctx context.Context, node int32) bool {
	if m.Alone() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, signWithin)
	defer cancel()
	_, err := rpc.Sign.Ask(ctx, m.Network, node, rpc.None{})
	return !errors.Is(err, peer.ErrLost) && !errors.Is(err, peer.ErrDown)
}

// AnswerSign answers rpc.Sign, the call of Answers.
func AnswerSign(context.Context, int32, rpc.None) (rpc.None, error) { return rpc.None{}, nil }
