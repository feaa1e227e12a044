package peer

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"tidewater/broker/log/multiraft"
)

// Defaults and bounds of Config.
const (
	HeartbeatEveryDefault = 100 * time.Millisecond
	// After DownAfterDefault heartbeats without an answer a peer is down. With the default interval
	// that is 800 ms, less than Raft's election timeout.
	DownAfterDefault = 8

	// ControlBytesMaxDefault and ControlMessagesMaxDefault limit the queue of a peer's control link. It
	// has heartbeats and acknowledgements of some ten thousand groups, with a few dozen bytes each.
	ControlBytesMaxDefault    = 8 << 20
	ControlMessagesMaxDefault = 64 << 10
	// AppendBytesMaxDefault and AppendMessagesMaxDefault limit the queue of the append link. The
	// entries stay in the buffers of the Raft log, so a large limit costs little additional memory.
	AppendBytesMaxDefault    = 128 << 20
	AppendMessagesMaxDefault = 32 << 10
	// RequestBytesMaxDefault limits the queue of the request link: calls, answers and data of streams.
	// At the limit, writers wait.
	RequestBytesMaxDefault = 32 << 20

	// FrameBytesMaxDefault limits a frame. It fits the largest entry of a journal file of default size.
	FrameBytesMaxDefault = 40 << 20
	// CallsMaxDefault limits the calls and streams that a connection serves at a time, and those that
	// wait for an answer on it.
	CallsMaxDefault = 256
	// StreamWindowDefault is how many bytes of a stream may be sent and not yet read.
	StreamWindowDefault = 1 << 20
	// StreamStallMaxDefault is how long a stream may make no progress while one end waits for the
	// other. A disk that takes longer for a part counts as failed, and the copy continues from another
	// broker, or later.
	StreamStallMaxDefault = 30 * time.Second
	// ConnectionsMaxDefault limits the accepted connections that have authenticated, except the links
	// of known brokers.
	ConnectionsMaxDefault = 256
)

// TLS has both sides of mutual authentication. A broker is the server for brokers that dial it, and
// the client for those that it dials.
type TLS struct {
	Server *tls.Config // must require and verify client certificates
	Client *tls.Config // must have a certificate; if ServerName is empty, it is the dialed host
}

// Config configures a Network.
type Config struct {
	// Node is this broker's id. Boot is a random number other than 0 that identifies this run of its
	// process.
	Node int32
	Boot uint64
	// ClusterID returns the cluster's id, all zeros until it is known. It is called often and must not
	// block. If both ends know their cluster's id, the two must be equal.
	ClusterID func() [16]byte
	// Addr is the host:port to listen on.
	Addr string
	// TLS returns the newest certificates and trusted CAs. It is called for each connection. nil:
	// connections are neither encrypted nor authenticated.
	TLS func() *TLS
	// Names are patterns for the names in brokers' certificates (CheckName). If it is empty, the hosts
	// of Brokers and of all peers are valid. Brokers are the addresses, host:port, that are known from
	// the start.
	Names, Brokers []string
	// Plaintext also accepts connections without TLS, and uses them if the other end has no TLS. It is
	// for the time in which a cluster changes to TLS.
	Plaintext bool
	Log       *slog.Logger // nil is slog.Default
	// Receive gets the Raft messages that arrive, from several goroutines, and in order for each link
	// of a peer. It must not block, and must not keep the slice. It may keep what the messages point
	// to. Message.Node is this broker.
	Receive func([]multiraft.Message)

	// HeartbeatEvery is the interval of the heartbeats between brokers. DownAfter is how many of them
	// may pass without an answer.
	HeartbeatEvery time.Duration
	DownAfter      int
	// The limits of the queue for each link of a peer, in bytes and Raft messages.
	ControlBytesMax, AppendBytesMax, RequestBytesMax int
	ControlMessagesMax, AppendMessagesMax            int
	FrameBytesMax                                    int
	CallsMax                                         int
	StreamWindow                                     int
	ConnectionsMax                                   int
	UnknownMax                                       int // accepted connections that have not authenticated

	linkBeatEvery, linkStallMax, streamStallMax, helloTimeout time.Duration // shorter in tests
}

// Validate sets the defaults, and returns all errors.
func (c *Config) Validate() error {
	c.HeartbeatEvery = cmp.Or(c.HeartbeatEvery, HeartbeatEveryDefault)
	c.DownAfter = cmp.Or(c.DownAfter, DownAfterDefault)
	c.ControlBytesMax = cmp.Or(c.ControlBytesMax, ControlBytesMaxDefault)
	c.ControlMessagesMax = cmp.Or(c.ControlMessagesMax, ControlMessagesMaxDefault)
	c.AppendBytesMax = cmp.Or(c.AppendBytesMax, AppendBytesMaxDefault)
	c.AppendMessagesMax = cmp.Or(c.AppendMessagesMax, AppendMessagesMaxDefault)
	c.RequestBytesMax = cmp.Or(c.RequestBytesMax, RequestBytesMaxDefault)
	c.FrameBytesMax = cmp.Or(c.FrameBytesMax, FrameBytesMaxDefault)
	c.CallsMax = cmp.Or(c.CallsMax, CallsMaxDefault)
	c.StreamWindow = cmp.Or(c.StreamWindow, StreamWindowDefault)
	c.ConnectionsMax = cmp.Or(c.ConnectionsMax, ConnectionsMaxDefault)
	c.UnknownMax = cmp.Or(c.UnknownMax, UnknownMaxDefault)
	c.linkBeatEvery = cmp.Or(c.linkBeatEvery, linkBeatEveryDefault)
	c.linkStallMax = cmp.Or(c.linkStallMax, linkStallMaxDefault)
	c.streamStallMax = cmp.Or(c.streamStallMax, StreamStallMaxDefault)
	c.helloTimeout = cmp.Or(c.helloTimeout, helloTimeoutDefault)
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if c.ClusterID == nil {
		c.ClusterID = func() [16]byte { return [16]byte{} }
	}
	if c.Receive == nil {
		c.Receive = func([]multiraft.Message) {}
	}
	var faults []error
	if c.Node < 0 {
		faults = append(faults, fmt.Errorf("node id %d: want 0 or more", c.Node))
	}
	if c.Boot == 0 {
		faults = append(faults, errors.New("boot id is 0"))
	}
	if c.HeartbeatEvery < time.Millisecond || c.DownAfter < 2 {
		faults = append(faults, fmt.Errorf("heartbeat every %s, down after %d: want at least 1ms and 2", c.HeartbeatEvery, c.DownAfter))
	}
	if c.FrameBytesMax < 64<<10 || c.FrameBytesMax > 1<<30 {
		faults = append(faults, fmt.Errorf("frame bound %d bytes: want 64 KiB to 1 GiB", c.FrameBytesMax))
	}
	if c.StreamWindow < 16<<10 || c.StreamWindow > c.FrameBytesMax {
		faults = append(faults, fmt.Errorf("stream window %d bytes: want 16 KiB to the frame bound", c.StreamWindow))
	}
	if min(c.ControlBytesMax, c.AppendBytesMax, c.RequestBytesMax, c.ControlMessagesMax, c.AppendMessagesMax, c.CallsMax, c.ConnectionsMax, c.UnknownMax) <= 0 {
		faults = append(faults, errors.New("bounds must be positive"))
	}
	if c.TLS != nil {
		if t := c.TLS(); t.Server == nil || t.Client == nil {
			faults = append(faults, errors.New("TLS needs a server and a client configuration"))
		} else if t.Server.ClientAuth != tls.RequireAndVerifyClientCert {
			faults = append(faults, errors.New("TLS server must demand and verify client certificates"))
		}
	}
	for _, name := range c.Names {
		if err := CheckName(name); err != nil {
			faults = append(faults, err)
		}
	}
	if c.Plaintext && c.TLS == nil {
		faults = append(faults, errors.New("accepting connections without TLS, too, needs TLS"))
	}
	if len(faults) > 0 {
		return fmt.Errorf("peer configuration: %w", errors.Join(faults...))
	}
	return nil
}

// down returns how long a peer may be silent.
func (c *Config) down() time.Duration { return time.Duration(c.DownAfter) * c.HeartbeatEvery }
