package cluster

import (
	"errors"
	"fmt"

	"tidewater/broker/log/multiraft"
)

// Membership is a broker's place in a cluster. It is in the data directory before the controller's
// group starts for the first time, and only a recovery from a lost majority changes it. A directory
// without a membership gets one from Joiner.Join.
type Membership struct {
	Identity `cbor:"1,keyasint"`
	// Node and Disk identify the broker and the directory that this membership was
	// issued to. A copy under another node id or in another directory is invalid.
	Node int32    `cbor:"2,keyasint,omitempty"`
	Disk [16]byte `cbor:"3,keyasint"`
	// Replica is the broker's id in the controller's group.
	Replica uint64 `cbor:"4,keyasint,omitempty"`
	// Members are the members of the group when the membership was created, so that a new replica can
	// answer them. For a founder they are the first voters, and all founders have the same.
	Members []Member `cbor:"5,keyasint,omitempty"`
	// Founder: this broker is one of the first voters. Any other replica starts without members, and
	// the group's leader adds it.
	Founder bool `cbor:"6,keyasint,omitempty"`
	// Restoring: the cluster starts with an import. It is the same for all founders.
	Restoring bool `cbor:"7,keyasint,omitempty"`
}

// Member is a replica of the controller's group.
type Member struct {
	Node    int32    `cbor:"1,keyasint,omitempty"`
	Replica uint64   `cbor:"2,keyasint,omitempty"`
	Disk    [16]byte `cbor:"3,keyasint"`
	Addr    string   `cbor:"4,keyasint,omitempty"` // host:port between brokers
}

// Alone returns the membership of a cluster of one broker without seeds.
func Alone(id Identity, node int32, disk [16]byte) Membership {
	return Membership{Identity: id, Node: node, Disk: disk, Replica: 1, Founder: true,
		Members: []Member{{Node: node, Replica: 1, Disk: disk}}}
}

func (m *Membership) validate() error {
	var errs []error
	if m.Replica == 0 || len(m.Members) == 0 {
		errs = append(errs, errors.New("cluster: the membership has no replica or no members"))
	}
	mine := 0
	for _, o := range m.Members {
		if o.Replica == m.Replica && o.Node == m.Node {
			mine++
		}
	}
	if m.Founder && mine != 1 {
		errs = append(errs, fmt.Errorf("cluster: founder %d is not one of the membership's members", m.Node))
	}
	return errors.Join(errs...)
}

// addrs returns the addresses of the other members.
func (m *Membership) addrs() map[int32]string {
	out := map[int32]string{}
	for _, o := range m.Members {
		if o.Node != m.Node && o.Addr != "" {
			out[o.Node] = o.Addr
		}
	}
	return out
}

// GroupConfig returns how this broker's replica of the controller's group starts. If the host then
// returns ErrMissing, the directory has to be emptied.
func (c *Controller) GroupConfig() multiraft.GroupConfig {
	m := &c.cfg.Membership
	g := multiraft.GroupConfig{ID: GroupID(), Replica: m.Replica, NodeOf: c.NodeOf, Origin: multiraft.Joining,
		StateMachine: stateMachine{machine: c.machine}, Prompt: true, Essential: true, CopiesFirst: true}
	switch {
	case m.Founder && c.store.ran:
		// Everything in the store was in the journal first. If the journal does not have the group, the
		// replica was removed from it or lost its disk, and must not start the group a second time. A
		// replica that joins never starts the group.
		g.Origin = multiraft.Resuming
	case m.Founder:
		g.Origin = multiraft.Founding
		for _, o := range m.Members {
			g.Voters = append(g.Voters, o.Replica)
		}
	}
	return g
}

// NodeOf returns the broker that has a replica of the controller's group.
func (c *Controller) NodeOf(replica uint64) (int32, bool) {
	for _, b := range c.View().brokers {
		if b.Controller == replica {
			return b.ID, true
		}
	}
	for _, o := range c.cfg.Membership.Members {
		if o.Replica == replica {
			return o.Node, true
		}
	}
	return 0, false
}
