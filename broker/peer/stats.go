package peer

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/internal/clientnet"
)

// counters count one direction of a link to a broker.
type counters struct {
	bytes, messages   atomic.Int64
	dropped, connects atomic.Int64 // of what is sent
	skipped           atomic.Int64 // frames of unknown kind, of what is received
}

// flow is both directions of a link.
type flow struct{ sent, got counters }

type countKey struct {
	node int32
	link linkKind
}

// countersMax limits how many brokers have counters of their own, because a connecting client can
// claim any node id. The others share one.
const countersMax = 1 << 10

// countersOf returns the counters of a link to a broker. They remain when the connection ends.
func (n *Network) countersOf(node int32, link linkKind) (sent, got *counters) {
	n.countsMu.Lock()
	defer n.countsMu.Unlock()
	key := countKey{node, link}
	f := n.counts[key]
	if f == nil && len(n.counts) >= countersMax {
		key.node = -1
		f = n.counts[key]
	}
	if f == nil {
		f = &flow{}
		n.counts[key] = f
	}
	return &f.sent, &f.got
}

// LinkStats are the counters of a link to a broker, since Open.
type LinkStats struct {
	Link                           string // control, append, request or ask
	BytesSent, BytesReceived       int64
	MessagesSent, MessagesReceived int64 // of raft
	// MessagesDropped counts the messages without a connection or without space in the queue, and those
	// that were still queued when the connection ended. Raft sends them again.
	MessagesDropped int64
	Connects        int64 // connections dialed
	FramesSkipped   int64 // received frames of an unknown kind
}

// PeerStats are the counters of a broker.
type PeerStats struct {
	Node int32 // -1: all brokers beyond the first thousand
	// Known: it is a peer now. Others are neither up nor missing, such as a broker that was
	// unregistered, or this one, which called itself when the cluster was founded.
	Known     bool
	Up        bool
	RoundTrip time.Duration // smoothed, 0 before the first
	Links     []LinkStats   // those that were used
	// QueuedBytes wait now in the connections that this broker dialed, or are being written.
	QueuedBytes int
}

// Stats are counters since Open, except those marked with "now".
type Stats struct {
	Peers    []PeerStats // by node id
	Accepted int         // connections from others, now
	// Plaintext are the nodes that are now connected without TLS.
	Plaintext []int32
	// Refused counts refused connections. MessagesStray counts Raft messages to brokers that are not
	// peers, or of types that are never sent.
	Refused, MessagesStray int64
}

// Stats returns the counters.
func (n *Network) Stats() Stats {
	s := Stats{Refused: n.refused.Load(), MessagesStray: n.stray.Load()}
	n.mu.Lock()
	s.Accepted = len(n.accepted)
	for _, c := range n.accepted {
		if c != nil && !c.secure() && !slices.Contains(s.Plaintext, c.theirs.node) {
			s.Plaintext = append(s.Plaintext, c.theirs.node)
		}
	}
	n.mu.Unlock()
	byNode := map[int32]*PeerStats{}
	n.countsMu.Lock()
	for key, f := range n.counts {
		p := byNode[key.node]
		if p == nil {
			p = &PeerStats{Node: key.node}
			byNode[key.node] = p
		}
		p.Links = append(p.Links, LinkStats{Link: key.link.String(),
			BytesSent: f.sent.bytes.Load(), BytesReceived: f.got.bytes.Load(),
			MessagesSent: f.sent.messages.Load(), MessagesReceived: f.got.messages.Load(),
			MessagesDropped: f.sent.dropped.Load(), Connects: f.sent.connects.Load(),
			FramesSkipped: f.got.skipped.Load()})
	}
	n.countsMu.Unlock()
	for node, ps := range byNode {
		slices.SortFunc(ps.Links, func(a, b LinkStats) int { return cmp.Compare(a.Link, b.Link) })
		if p := n.peer(node); p != nil {
			ps.Known = true
			_, ps.Up = p.isUp()
			ps.RoundTrip = time.Duration(p.rtt.Load())
			ps.QueuedBytes = p.queuedBytes()
		}
		s.Peers = append(s.Peers, *ps)
	}
	slices.SortFunc(s.Peers, func(a, b PeerStats) int { return cmp.Compare(a.Node, b.Node) })
	return s
}

func (p *peer) queuedBytes() (n int) {
	for _, l := range p.links {
		if l == nil {
			continue
		}
		if c := l.conn.Load(); c != nil {
			c.out.mu.Lock()
			n += c.out.bytes
			c.out.mu.Unlock()
		}
	}
	return n
}

// blame logs why a connection was refused, at a limited rate. Each reason has a limit of its own.
// So connections without a certificate do not hide that a certificate was refused.
func (n *Network) blame(nc net.Conn, err error) {
	client := clientnet.Addr(nc.RemoteAddr().String())
	switch {
	case errors.Is(err, errNames):
		n.lines.WarnOnce(client, "rejected the certificate of a broker", "error", err)
	case errors.Is(err, errCrowd):
		n.lines.WarnOnce(client, "too many connections to rpc-addr have not authenticated; closing the oldest")
	default:
		n.lines.WarnOnce(client, "rejected connection from a broker", "error", err)
	}
}
