package consumer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/security/auth"
)

const (
	// forwardedMax and waitingMax limit the calls in progress to another owner. They share
	// peer.CallsMaxDefault with the cluster's own calls.
	forwardedMax, waitingMax = 16, 32
	// waitMax is the longest that one attempt of a poll waits for records. It has the instance's turn
	// meanwhile. attemptEvery is the least time between attempts that find nothing.
	waitMax, attemptEvery = time.Second, 250 * time.Millisecond
	// settleWithin is how long a request waits to learn whether a broker that failed is down.
	settleWithin, settlePause = 5 * time.Second, 50 * time.Millisecond
)

// Config is what the consumers need of their broker.
type Config struct {
	Node int32
	// Network is nil in a cluster of one. Others returns the other brokers.
	Network rpc.Network
	Others  func() []int32
	Brokers *client.Brokers
	Schemas *format.Schemas
	// Memory is for the records of polls. State limits the bytes of all instances here, with their
	// subscriptions and positions, and PerUser their number for one principal.
	Memory  *limits.Memory
	State   *fair.Limit
	PerUser int
	// Idle is the time without a request after which an instance ends.
	Idle time.Duration
}

// Service reaches the consumer instances of a cluster. It is safe for concurrent use.
type Service struct {
	cfg      Config
	forwards limits.Lanes
	state    *fair.Limit // in bytes

	done    context.Context // ends with Close
	stop    context.CancelFunc
	running sync.WaitGroup

	mu        sync.Mutex
	instances map[string]*instance // by Name.id
	perUser   map[auth.Principal]int
}

// New returns the service of a broker. The caller calls Close.
func New(cfg Config) *Service {
	s := &Service{
		cfg: cfg, forwards: limits.Lanes{Calls: forwardedMax, Waits: waitingMax}, state: cfg.State,
		instances: map[string]*instance{}, perUser: map[auth.Principal]int{},
	}
	s.done, s.stop = context.WithCancel(context.Background())
	return s
}

// Name names an instance, together with the client that asks for it.
type Name struct {
	Who      auth.Client `json:"who"`
	Group    string      `json:"group"`
	Instance string      `json:"instance"`
}

// id is also the instance's member id. So an instance that replaces a lost one takes over its
// partitions at once, and does not wait for the end of its session.
func (n *Name) id() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", n.Who.Principal, n.Group, n.Instance))
	return fmt.Sprintf("http-%.40s-%x", n.Instance, sum[:16])
}

// Verb says what a call does.
type Verb string

// The verbs. Package proxy maps the routes of version 2 to the exported ones.
const (
	Create        Verb = "create"
	Delete        Verb = "delete"
	Commit        Verb = "commit"
	Committed     Verb = "committed"
	Subscribe     Verb = "subscribe"
	Subscription  Verb = "subscription"
	Unsubscribe   Verb = "unsubscribe"
	Assign        Verb = "assign"
	Assignment    Verb = "assignment"
	Seek          Verb = "seek"
	SeekBeginning Verb = "seek-beginning"
	SeekEnd       Verb = "seek-end"
	poll          Verb = "poll"
	find          Verb = "find" // changes nothing
)

// Call is a request to an instance.
type Call struct {
	Name
	Verb Verb `json:"verb"`
	// Cursor is the last one that the client has received; empty if it sends none.
	Cursor string      `json:"cursor,omitempty"`
	Want   PollOptions `json:"want,omitzero"`
	Body   []byte      `json:"-"`
}

// PollOptions is what a poll may return.
type PollOptions struct {
	// Formats are those that the client accepts; nil for any.
	Formats []format.Format `json:"formats,omitempty"`
	// Bytes limits keys and values together, and Count the records. The first record passes anyway.
	Bytes int `json:"bytes"`
	Count int `json:"count"`
	// Room and Wait are set for each attempt.
	Room memoryClass   `json:"room"`
	Wait time.Duration `json:"wait_ns,omitempty"`
}

// Answer is an instance's answer.
type Answer struct {
	// Body is JSON, or nil for none. Format is that of its records.
	Body    []byte        `json:"-"`
	Format  format.Format `json:"format,omitempty"`
	Records int           `json:"records,omitempty"`
	Cursor  string        `json:"cursor,omitempty"`
	// Memory is reserved for Body until the caller releases it.
	Memory *fair.Reservation `json:"-"`

	// After an attempt without records, Larger says that the next record needs more room, Moved that
	// another attempt may find some at once, and Throttled that the client is over its quota. Timeout
	// is the instance's default for polls.
	Larger    bool          `json:"larger,omitempty"`
	Moved     bool          `json:"moved,omitempty"`
	Throttled bool          `json:"throttled,omitempty"`
	Timeout   time.Duration `json:"timeout_ns,omitempty"`
	// Err carries the error between brokers.
	Err *fault.Error `json:"error,omitempty"`
}

var errNotHere = fault.New(fault.NoInstance, "Consumer instance not found.")

func notHere(err error) bool { return err != nil && fault.Of(err).Code == fault.NoInstance }

// ranked returns the brokers that are up, in the order in which they become the owner of an
// instance. Every broker computes the same order (rendezvous hashing).
func (s *Service) ranked(n *Name) []int32 {
	nodes := append(slices.DeleteFunc(s.cfg.Others(), func(node int32) bool { return !s.up(node) }), s.cfg.Node)
	id := n.id()
	rank := func(node int32) uint64 { return xxhash.Sum64(fmt.Append(nil, id, node)) }
	slices.SortFunc(nodes, func(a, b int32) int { return cmp.Compare(rank(a), rank(b)) })
	return nodes
}

func (s *Service) up(node int32) bool {
	_, up := s.cfg.Network.Up(node)
	return up
}

// Do carries out a call on the instance's owner. That is usually the first broker asked. But an
// instance stays where it is when brokers join or come back, so the others are asked, too.
func (s *Service) Do(ctx context.Context, c *Call) (a Answer, err error) {
	if c.Verb == Create {
		switch _, err := s.Do(ctx, &Call{Name: c.Name, Verb: find}); {
		case err == nil:
			return a, errNameTaken
		case !notHere(err):
			return a, err
		}
	}
	for _, node := range s.ranked(&c.Name) {
		if a, err = s.ask(ctx, node, c); !notHere(err) {
			return a, err
		}
	}
	if c.Verb == Create {
		err = fault.New(fault.Unavailable, "the broker is shutting down; try another one")
	}
	return a, err
}

// ask sends a call to one broker. A broker that is down has no instances.
func (s *Service) ask(ctx context.Context, node int32, c *Call) (Answer, error) {
	if node == s.cfg.Node {
		return s.answer(ctx, c)
	}
	a, err := s.forward(ctx, node, c)
	if err == nil || errors.As(err, new(*fault.Error)) {
		return a, err
	}
	// The call may have been carried out, so it is not repeated: after a second poll, the client
	// would never learn that it has lost records.
	ctx, stop := context.WithTimeout(ctx, settleWithin)
	defer stop()
	for s.up(node) {
		_, again := s.forward(ctx, node, &Call{Name: c.Name, Verb: find})
		if notHere(again) {
			break
		}
		if again == nil || loop.Sleep(ctx, settlePause) != nil {
			return a, fmt.Errorf("ask broker %d: %w", node, err)
		}
	}
	return a, errNotHere
}

func (s *Service) forward(ctx context.Context, node int32, c *Call) (a Answer, err error) {
	var done func()
	lane, sent := s.forwards.To(node), *c
	if c.Want.Wait > 0 {
		done = lane.Wait(&c.Who)
	}
	if done == nil {
		sent.Want.Wait = 0
		if done, err = lane.Call(ctx, &c.Who); err != nil {
			return a, err
		}
	}
	defer done()
	head, _ := json.Marshal(sent) // it has only texts and numbers
	parts, err := rpc.Consumer.Ask(ctx, s.cfg.Network, node, []string{string(head), string(c.Body)})
	if err == nil {
		a.Body, err = decodeParts(parts, &a)
	}
	if err == nil && a.Err != nil {
		err = a.Err
	}
	return a, err
}

// Answer answers rpc.Consumer.
func (s *Service) Answer(ctx context.Context, _ int32, parts []string) (_ []string, err error) {
	var c Call
	if c.Body, err = decodeParts(parts, &c); err != nil {
		return nil, err
	}
	a, err := s.answer(ctx, &c)
	if err != nil {
		a = Answer{Err: fault.Of(err)}
	}
	head, err := json.Marshal(a)
	return []string{string(head), string(a.Body)}, err
}

// decodeParts reads a message of rpc.Consumer: its fields as JSON, and its body.
func decodeParts(parts []string, head any) (body []byte, _ error) {
	if len(parts) != 2 || json.Unmarshal([]byte(parts[0]), head) != nil {
		return nil, fmt.Errorf("%w: want JSON and a body", rpc.ErrMessage)
	}
	if parts[1] == "" {
		return nil, nil
	}
	return []byte(parts[1]), nil
}

// Poll returns the next records of an instance, and waits up to timeout for them. A negative
// timeout is the instance's own.
func (s *Service) Poll(ctx context.Context, c Call, timeout time.Duration) (Answer, error) {
	c.Verb = poll
	return s.await(ctx, &c.Who, &c.Want, timeout, func() (Answer, error) { return s.Do(ctx, &c) })
}

// Read returns the records at a position, like Poll but without an instance. It moves the position
// behind them.
func (s *Service) Read(ctx context.Context, kafka *client.Client, at *client.PartitionPosition, committed bool, want PollOptions,
	timeout time.Duration,
) (Answer, error) {
	at.Topic.KeepOnlyLeaders()
	p := &partition{PartitionPosition: *at, confirmed: at.Position}
	in := &instance{s: s, kafka: kafka, options: options{format: want.Formats[0], committed: committed}, partitions: []*partition{p}}
	defer func() { *at = p.PartitionPosition }()
	return s.await(ctx, &kafka.Who, &want, timeout, func() (Answer, error) { return in.read(ctx, want) })
}

// await makes attempts until one has records. Each attempt reserves its memory first. One that
// waits gets so little room that it needs none, so idle clients keep no memory from others.
func (s *Service) await(ctx context.Context, who *auth.Client, want *PollOptions, timeout time.Duration, attempt func() (Answer, error)) (Answer, error) {
	want.Room, want.Wait = normalMemory, 0
	for began := time.Now(); ; {
		memory, err := s.cfg.Memory.Reserve(ctx, who, want.Room.memory())
		if err != nil {
			return Answer{}, err
		}
		next := time.Now().Add(attemptEvery)
		a, err := attempt()
		if err == nil && a.Records > 0 {
			a.Memory = memory
			memory.Resize(cap(a.Body))
			return a, nil
		}
		if memory.Release(); err != nil {
			return a, err
		}
		if timeout < 0 {
			timeout = a.Timeout
		}
		end := began.Add(timeout)
		if a.Larger {
			want.Room, want.Wait = want.Room+1, 0
			continue
		}
		if a.Throttled || want.Room == smallMemory && !a.Moved {
			_ = loop.Sleep(ctx, min(time.Until(next), time.Until(end))) // ctx is checked below
		}
		if !time.Now().Before(end) || ctx.Err() != nil || s.done.Err() != nil {
			a.Body = []byte("[]")
			return a, nil
		}
		switch {
		case a.Throttled:
			// An attempt with too little room would use up the quota again, and return nothing.
			want.Room, want.Wait = max(want.Room, normalMemory), 0
		case a.Moved:
			want.Room, want.Wait = normalMemory, 0
		default:
			want.Room, want.Wait = smallMemory, min(time.Until(end), waitMax)
		}
	}
}
