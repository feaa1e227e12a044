package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/loop"
)

// joinEvery is the pause between two rounds of a Joiner.
const joinEvery = 500 * time.Millisecond

// JoinConfig configures a Joiner.
type JoinConfig struct {
	// Registration describes the broker: ID, Disk, RPCAddr, Rack, Session and feature levels. Its
	// listeners follow when it serves clients.
	Registration Registration
	// Seeds are the addresses of some brokers. All brokers have the same list.
	Seeds []string
	Peers Peers
	// Save makes a membership durable before it returns nil.
	Save func(Membership) error
	// Identity comes from a restore: then this broker founds the cluster. Zero: the founder chooses
	// one.
	Identity  Identity
	Restoring bool
	// JoinOnly, if not nil, is why this broker takes no part in founding a cluster. It waits until a
	// seed has one.
	JoinOnly error
	// CheckFounding, if not nil, runs before this broker becomes one of the first voters of a cluster.
	// Its error ends Join.
	CheckFounding func(ctx context.Context, cluster [16]byte) error
	Random        io.Reader    // crypto/rand
	Log           *slog.Logger // slog.Default
}

// Joiner finds a broker's cluster through its seeds, or founds it. It also answers other brokers
// that look for theirs. There is never more than one cluster: the founder writes a record that
// names the first voters, each with the id of its data directory. A directory accepts only one such
// record in its life, and a majority of the named directories must have accepted it before the
// cluster decides anything.
type Joiner struct {
	cfg    JoinConfig
	member atomic.Pointer[Membership] // the saved membership; nil before
}

// NewJoiner returns a Joiner. m is the membership that the broker already has, nil for none.
// Register Hello for MethodHello for as long as the broker runs.
func NewJoiner(cfg JoinConfig, m *Membership) *Joiner {
	if cfg.Random == nil {
		cfg.Random = rand.Reader
	}
	if cfg.Log == nil {
		cfg.Log = slog.Default()
	}
	j := &Joiner{cfg: cfg}
	j.member.Store(m)
	return j
}

// Hello answers MethodHello.
func (j *Joiner) Hello(context.Context, int32, []byte) ([]byte, error) {
	h := hello{Node: j.cfg.Registration.ID, Disk: j.cfg.Registration.Disk, Seeds: seedsHash(j.cfg.Seeds),
		Brings: j.cfg.Identity != Identity{}, Member: j.member.Load()}
	if h.Member == nil && j.cfg.JoinOnly != nil {
		// A new cluster needs the answer of every seed, so no other broker founds one with this one.
		return nil, j.cfg.JoinOnly
	}
	return encode(h), nil
}

// Join asks the seeds until this broker has a membership. It saves the membership and returns it.
// ErrFenced and the errors of CheckFounding say what an operator must do. Other errors are tried
// again until ctx ends.
func (j *Joiner) Join(ctx context.Context) (Membership, error) {
	if m := j.member.Load(); m != nil {
		return *m, nil
	}
	last := ""
	for {
		m, err := j.round(ctx)
		if err == nil {
			return m, nil
		}
		if errors.Is(err, ErrFenced) || errors.Is(err, errNotSaved) || errors.Is(err, errNotFounded) {
			return Membership{}, err
		}
		if why := err.Error(); why != last {
			level := slog.LevelInfo
			if errors.Is(err, j.cfg.JoinOnly) {
				level = slog.LevelWarn // an operator may have to act
			}
			j.cfg.Log.Log(ctx, level, "waiting for a cluster", "reason", why)
			last = why
		}
		if loop.Sleep(ctx, joinEvery) != nil {
			return Membership{}, fmt.Errorf("join a cluster: %w", err)
		}
	}
}

// round asks every seed once, and decides what to do next.
func (j *Joiner) round(ctx context.Context) (Membership, error) {
	d, err := j.decide(askSeeds(ctx, j.cfg.Peers, j.cfg.Seeds))
	if err != nil {
		return Membership{}, err
	}
	m := d.member
	if d.via != "" {
		if m, err = j.register(ctx, d.via); err != nil {
			return m, err
		}
	} else if j.cfg.CheckFounding != nil {
		// Each first voter checks, because the founder may have other settings.
		if err := j.cfg.CheckFounding(ctx, m.ClusterID); err != nil {
			return m, fmt.Errorf("%w: %w", errNotFounded, err)
		}
	}
	if err := j.cfg.Save(m); err != nil {
		return m, fmt.Errorf("%w: %w", errNotSaved, err)
	}
	j.member.Store(&m)
	return m, nil
}

// errNotSaved: it is not known whether the membership is durable. The broker must stop, because it
// can neither use it nor ignore it.
var errNotSaved = errors.New("save membership")

var errNotFounded = errors.New("no new cluster is founded")

// seedAnswer is the answer of one seed.
type seedAnswer struct {
	addr string
	hello
	err error
}

// askSeeds sends a hello to every seed, in parallel.
func askSeeds(ctx context.Context, peers Peers, seeds []string) []seedAnswer {
	ctx, stop := context.WithTimeout(ctx, attemptTimeout)
	defer stop()
	addrs := slices.Compact(slices.Sorted(slices.Values(seeds)))
	out := make([]seedAnswer, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() {
			a := seedAnswer{addr: addr}
			b, err := peers.Ask(ctx, addr, MethodHello, nil)
			if a.err = err; err == nil {
				a.hello, a.err = decode[hello](b)
			}
			out[i] = a
		})
	}
	wg.Wait()
	return out
}

// decision is a membership to accept, or the address of a broker to register with.
type decision struct {
	member Membership
	via    string // an address; empty if member is set
}

// decide returns the next step. An error means that the seeds have to be asked again.
func (j *Joiner) decide(answers []seedAnswer) (decision, error) {
	me := &j.cfg.Registration
	var found *seedAnswer
	for i := range answers {
		a := &answers[i]
		if a.err != nil || a.Member == nil {
			continue
		}
		if found != nil && found.Member.ClusterID != a.Member.ClusterID {
			return decision{}, fmt.Errorf("%w: seed %s belongs to cluster %x, seed %s to %x: give this broker the seeds of one cluster",
				ErrFenced, found.addr, found.Member.ClusterID, a.addr, a.Member.ClusterID)
		}
		if m, ok := a.Member.foundedBy(me); ok {
			return decision{member: m}, nil
		}
		found = a
	}
	if found != nil {
		return decision{via: found.addr}, nil
	}
	if j.cfg.JoinOnly != nil {
		return decision{}, fmt.Errorf("no seed has a cluster: %w", j.cfg.JoinOnly)
	}
	return j.found(answers)
}

// foundedBy returns the membership of one of the first voters, from the record of the founder. Only
// the owner differs.
func (m Membership) foundedBy(r *Registration) (Membership, bool) {
	for _, o := range m.Members {
		if m.Founder && o.Node == r.ID && o.Disk == r.Disk {
			m.Node, m.Disk, m.Replica = o.Node, o.Disk, o.Replica
			return m, true
		}
	}
	return m, false
}

// found returns the record of a new cluster if this broker has to found it: every seed has
// answered, none has a cluster, and all have the same list.
func (j *Joiner) found(answers []seedAnswer) (decision, error) {
	me := &j.cfg.Registration
	var members []Member
	founder := int32(-1)
	brings := 0
	for _, a := range answers {
		if a.err != nil {
			return decision{}, fmt.Errorf("a new cluster needs the answer of every seed: seed %s: %w", a.addr, a.err)
		}
		if a.Seeds != seedsHash(j.cfg.Seeds) {
			return decision{}, fmt.Errorf("seed %s was started with another list of seeds; a new cluster needs the same list everywhere", a.addr)
		}
		if a.Brings {
			founder = a.Node
			brings++
		}
		members = append(members, Member{Node: a.Node, Disk: a.Disk, Addr: a.addr})
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.Node, b.Node) })
	for i := range members {
		if members[i].Replica = uint64(i) + 1; i > 0 && members[i].Node == members[i-1].Node {
			return decision{}, fmt.Errorf("%w: the seeds %s and %s are both node %d: give each broker a --node-id of its own, and list it once",
				ErrFenced, members[i-1].Addr, members[i].Addr, members[i].Node)
		}
	}
	if brings > 1 {
		return decision{}, fmt.Errorf("%w: %d seeds bring a restored cluster: restore into one of them", ErrFenced, brings)
	}
	if brings == 0 && len(members) > 0 {
		founder = members[0].Node
	}
	if founder != me.ID {
		return decision{}, fmt.Errorf("node %d is to found the cluster", founder)
	}
	m := Membership{Identity: j.cfg.Identity, Members: members, Founder: true, Restoring: j.cfg.Restoring}
	if m.Identity == (Identity{}) {
		id, err := newTopicID(j.cfg.Random)
		if err != nil {
			return decision{}, err
		}
		m.Identity = Identity{ClusterID: id, Incarnation: 1}
	}
	m, ok := m.foundedBy(me)
	if !ok {
		return decision{}, fmt.Errorf("another broker answers as node %d at one of the seeds %s", me.ID, strings.Join(j.cfg.Seeds, ", "))
	}
	return decision{member: m}, nil
}

// register asks the cluster's controller, through the broker at addr, to add this broker.
func (j *Joiner) register(ctx context.Context, addr string) (Membership, error) {
	ctx, stop := context.WithTimeout(ctx, requestTimeout)
	defer stop()
	call := registerCall{Registration: j.cfg.Registration}
	answer, err := j.cfg.Peers.Ask(ctx, addr, MethodRegister, encode(call))
	if err != nil {
		return Membership{}, fmt.Errorf("register at %s: %w", addr, err)
	}
	m, err := decodeRegistered(answer)
	if err != nil {
		return Membership{}, fmt.Errorf("register at %s: %w", addr, err)
	}
	if m.Node != j.cfg.Registration.ID || m.Disk != j.cfg.Registration.Disk {
		return Membership{}, fmt.Errorf("register at %s: it answered for node %d", addr, m.Node)
	}
	return m, nil
}
