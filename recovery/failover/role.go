package failover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/readreplica/follower"
)

const (
	// roleTimeout bounds how long a question about roles waits for brokers that do not answer.
	roleTimeout = 2 * time.Second
	// roleAgain is the pause before a broker that does not know the question is asked once more. It may
	// have been about to set its handler.
	roleAgain = 200 * time.Millisecond
)

// Role says what a broker is for. All brokers of a cluster must have the same: brokers that follow
// different topics would drop each other's, and a writable broker would put the cluster of a read
// replica into the bucket. It is the request and the answer of rpc.Role.
type Role struct {
	Replica bool                 `json:"replica"`
	Source  string               `json:"source,omitempty"` // the followed cluster's id; empty until it is known
	Topics  follower.TopicFilter `json:"topics,omitempty"`
	// Promoting says that a promote runs on the broker.
	Promoting bool `json:"promoting,omitempty"`
}

// differs returns why a broker with the role other must not be in one cluster with this one.
func (r *Role) differs(other *Role) error {
	switch {
	case r.Replica && !other.Replica:
		return errors.New("is a writable broker, and this one is a read replica: set seeds to the replica's own brokers; " +
			"if the replica was promoted, start this broker with 'tidewater broker' on an empty data directory")
	case !r.Replica && other.Replica:
		return errors.New("belongs to a read replica: start this broker with 'tidewater replica', or correct seeds")
	case r.Source != "" && other.Source != "" && r.Source != other.Source:
		return fmt.Errorf("follows cluster %s, and this broker follows %s: give all brokers the same bucket and replica-of", other.Source, r.Source)
	case r.Replica && !slices.Equal(slices.Sorted(slices.Values(r.Topics)), slices.Sorted(slices.Values(other.Topics))):
		return fmt.Errorf("has replica-topics %q, and this broker has %q: give all brokers the same list; to change it, stop all of them first",
			strings.Join(other.Topics, ","), strings.Join(r.Topics, ","))
	}
	return nil
}

// Roles answers other brokers' questions about this one's role, and asks for theirs.
type Roles struct {
	network   *peer.Network
	promotion *Promotion
	own       atomic.Pointer[Role]
}

// ServeRoles begins to answer rpc.Role. A broker answers before it asks, so of two brokers that
// start at the same time, at least one gets the role of the other.
func ServeRoles(network *peer.Network, own Role, promotion *Promotion) *Roles {
	r := &Roles{network: network, promotion: promotion}
	r.own.Store(&own)
	network.Handle(rpc.Role.Answer(r.answer))
	return r
}

// SetSource adds the id of the followed cluster to this broker's role.
func (r *Roles) SetSource(id string) {
	own := *r.own.Load()
	own.Source = id
	r.own.Store(&own)
}

func (r *Roles) encode() ([]byte, error) {
	own := *r.own.Load()
	own.Promoting = own.Replica && r.promotion.Status().State == PromotionRunning
	return json.Marshal(own)
}

func (r *Roles) answer(_ context.Context, _ int32, request []byte) ([]byte, error) {
	var other Role
	if err := json.Unmarshal(request, &other); err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrMessage, err)
	}
	if other.Promoting {
		r.promotion.expectJoin()
	}
	return r.encode()
}

// ask returns the roles of the brokers at addrs, nil for those that do not answer.
func (r *Roles) ask(ctx context.Context, addrs []string) []*Role {
	ctx, stop := context.WithTimeout(ctx, roleTimeout)
	defer stop()
	request, _ := r.encode() // a Role always has JSON
	roles := make([]*Role, len(addrs))
	var asking sync.WaitGroup
	for i, addr := range addrs {
		asking.Go(func() {
			answer, err := rpc.Role.AskAt(ctx, r.network, addr, request)
			if errors.Is(err, peer.ErrBusy) {
				<-time.After(roleAgain)
				answer, err = rpc.Role.AskAt(ctx, r.network, addr, request)
			}
			if role := new(Role); err == nil && json.Unmarshal(answer, role) == nil {
				roles[i] = role
			}
		})
	}
	asking.Wait()
	return roles
}

// Check returns an error if a broker that answers at one of addrs has another role.
func (r *Roles) Check(ctx context.Context, addrs []string) error {
	for i, other := range r.ask(ctx, addrs) {
		if other == nil {
			continue
		}
		if err := r.own.Load().differs(other); err != nil {
			return fmt.Errorf("the broker at %s %w", addrs[i], err)
		}
	}
	return nil
}

// AnnouncePromote tells the other brokers that a promote runs here, so that they look for the
// promoted cluster more often. It returns an error if a promote runs on one of them, too.
func (r *Roles) AnnouncePromote(ctx context.Context, addrs []string) error {
	for i, other := range r.ask(ctx, addrs) {
		if other != nil && other.Promoting {
			return fmt.Errorf("a promote runs on the broker at %s, too: promote one broker of a read replica, and the others join it", addrs[i])
		}
	}
	return nil
}
