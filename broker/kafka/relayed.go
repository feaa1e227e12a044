package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/pipe"
	"tidewater/security/auth"
)

// The console is a Kafka client inside a broker. It has checked the login of a person itself, and
// passes each request to AnswerRelayed. From there on the request is like any other: the same ACLs
// and limits of memory apply. It counts toward quotas, but has a connection of its own, so only the
// client's pause enforces them. Transforms and the HTTP proxy send requests in the same way.

const (
	// ProxyClientID is the client id of the HTTP proxy's requests.
	ProxyClientID = "tidewater-proxy"
	// RoutineTag marks an OffsetCommit of the HTTP proxy as the traffic of a consumer. On the Kafka
	// port, the connection shows that (auditlog.Commits).
	RoutineTag = 10_020
	// BatchLimitTag is in a relayed Fetch, with a number of bytes as a big-endian uint32. A
	// partition whose first batch is larger gets MESSAGE_TOO_LARGE. The client has the whole answer in
	// memory, and has reserved only so much.
	BatchLimitTag = 10_021
)

// byProxy can trust the client id, because a broker has chosen that of a relayed request.
func (r *request) byProxy() bool { return r.via == relayed && r.clientID == ProxyClientID }

func (r *request) routineByProxy() (routine bool) {
	if commit, ok := r.msg.(*kmsg.OffsetCommitRequest); ok && r.byProxy() {
		commit.UnknownTags.Each(func(tag uint32, _ []byte) { routine = routine || tag == RoutineTag })
	}
	return routine
}

// batchLimit returns the value of BatchLimitTag, 0 for none.
func (r *request) batchLimit(m *kmsg.FetchRequest) (bytes int) {
	if r.via == relayed {
		m.UnknownTags.Each(func(tag uint32, value []byte) {
			if tag == BatchLimitTag && len(value) == 4 {
				bytes = int(binary.BigEndian.Uint32(value))
			}
		})
	}
	return bytes
}

// RelayedBytesMax limits a request of AnswerRelayed, and its response.
const RelayedBytesMax = 24 << 20

// relayed is the listener of such requests. It has no socket.
var relayed = &Listener{Name: "console"}

// relayedAddress is the address of a broker for the console: its id in place of a host name.
func relayedAddress(b *cluster.Broker) cluster.Listener {
	return cluster.Listener{Name: relayed.Name, Host: strconv.Itoa(int(b.ID)), Port: 1}
}

var errRelayedClosed = errors.New("the broker is closing, or this client has too many connections")

// AnswerRelayed answers one request for a client that the caller has authenticated. Request and
// response begin with their length, as on the wire. The request must have a response, unlike a
// Produce with acks=0. In responses, the host of each broker is its id.
func (s *Server) AnswerRelayed(ctx context.Context, who *auth.Client, request []byte) ([]byte, error) {
	from, _ := netip.ParseAddr(who.Host) // a client without an address counts under the zero value
	near, far := pipe.New()
	defer near.Close()
	defer context.AfterFunc(ctx, func() { near.Close() })()
	c := newConn(s, far, from)
	c.via, c.who = relayed, who
	s.conns.mu.Lock()
	entered := s.draining.Err() == nil && s.conns.enter(c)
	if entered {
		s.counters.connections.Add(1)
		s.loops.Go(c.serve)
	}
	s.conns.mu.Unlock()
	if !entered {
		return nil, errRelayedClosed
	}
	if _, err := near.Write(request); err != nil {
		return nil, fmt.Errorf("send request: %w", err)
	}
	return ReadRelayed(near)
}

// ReadRelayed reads a request or a response of AnswerRelayed, with its length.
func ReadRelayed(r io.Reader) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n > RelayedBytesMax {
		return nil, fmt.Errorf("a message of %d bytes is too large for a client inside the broker, which takes %d", n, RelayedBytesMax)
	}
	message := make([]byte, len(length)+int(n))
	copy(message, length[:])
	_, err := io.ReadFull(r, message[len(length):])
	return message, err
}
