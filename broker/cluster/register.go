package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// registerCall is the request of MethodRegister.
type registerCall struct {
	Registration `cbor:"1,keyasint"`
	// Replica is the broker's id in the controller's group, if it has a membership and asks whether
	// that is still valid; 0 if it has none.
	Replica uint64 `cbor:"2,keyasint,omitempty"`
	// PassedOn: another broker has forwarded the request to the leader.
	PassedOn bool `cbor:"3,keyasint,omitempty"`
}

func decodeRegistered(b []byte) (Membership, error) {
	a, err := decode[leaderAnswer](b)
	switch {
	case err != nil:
		return Membership{}, err
	case a.Status == answerDone && a.Member != nil:
		return *a.Member, nil
	case a.Status == answerFenced:
		return Membership{}, fmt.Errorf("%w: %s", ErrFenced, a.Reason)
	case a.Status == answerLater:
		return Membership{}, fmt.Errorf("%w: %s", ErrNotReady, a.Reason)
	}
	return Membership{}, fmt.Errorf("%w: answer %d has no membership", ErrFormat, a.Status)
}

// handleRegister adds a broker to the cluster, or forwards the request to the leader. A repeated
// request gets the same answer.
func (c *Controller) handleRegister(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	r, err := decode[registerCall](request)
	if err != nil {
		return nil, err
	}
	l := c.Leadership()
	if !l.Leading && !r.PassedOn && l.Leader != NoLeader {
		r.PassedOn = true
		return c.cfg.Peers.Call(ctx, l.Leader, MethodRegister, encode(r))
	}
	m, err := c.takeIn(ctx, r)
	switch {
	case err == nil:
		return encode(leaderAnswer{Status: answerDone, Member: &m}), nil
	case errors.Is(err, ErrFenced):
		return encode(leaderAnswer{Status: answerFenced, Reason: strings.TrimPrefix(err.Error(), ErrFenced.Error()+": ")}), nil
	}
	return encode(leaderAnswer{Status: answerLater, Reason: err.Error()}), nil
}

// takeIn registers a broker without a membership, and returns one. If the broker has one, takeIn
// checks whether it is still valid.
func (c *Controller) takeIn(ctx context.Context, r registerCall) (Membership, error) {
	if err := c.leading(); err != nil {
		return Membership{}, err
	}
	v := c.View()
	if v.identity.ClusterID == [16]byte{} {
		return Membership{}, ErrNotReady
	}
	if r.Replica != 0 {
		if err := c.place(ctx, r.ID, r.Replica); err != nil {
			return Membership{}, err
		}
		return c.membershipOf(c.View().Broker(r.ID)), c.newAddress(ctx, &r.Registration)
	}
	// The broker registers its defaults later. Until then, overridesFor must count it as new.
	r.Defaults = nil
	cmd := &RegisterBroker{Registration: r.Registration}
	if old := v.brokers[r.ID]; old != nil && old.Disk != r.Disk {
		if err := c.gone(ctx, old, r.Disk); err != nil {
			return Membership{}, err
		}
		cmd.ReplaceDisk = true
	}
	result, err := c.do(ctx, cmd)
	if err != nil {
		return Membership{}, err
	}
	return c.membershipOf(result.(*Broker)), nil
}

// newAddress records the new address of a known broker. The broker cannot register it in the usual
// way, because the others do not reach it before they know the address.
func (c *Controller) newAddress(ctx context.Context, r *Registration) error {
	old := c.View().Broker(r.ID)
	if old == nil || r.RPCAddr == "" || r.RPCAddr == old.RPCAddr || r.Disk != old.Disk {
		return nil
	}
	_, err := c.do(ctx, &RegisterBroker{Registration: Registration{ID: old.ID, Boot: old.Boot, Rack: old.Rack, Listeners: old.Listeners, Disk: old.Disk,
		RPCAddr: r.RPCAddr, Session: r.Session, FeatureMin: r.FeatureMin, FeatureMax: r.FeatureMax, Build: old.Build, Defaults: old.Defaults}})
	return err
}

// place returns an error if a broker's replica of the controller is not the one that the cluster
// knows. Before that, a majority must have confirmed that this broker leads and has the newest
// state.
func (c *Controller) place(ctx context.Context, node int32, replica uint64) error {
	v := c.View()
	err := v.placed(node, replica)
	if !errors.Is(err, ErrFenced) {
		return err
	}
	if replica >= v.nextControllerID {
		// This controller never assigned the id. The other broker has recovered from a lost majority, and
		// this broker belongs to the lost one. So this broker has to stop, not the other one.
		return fmt.Errorf("%w: the controller that broker %d asks does not know of its recovery", ErrNotReady, node)
	}
	if late := c.confirm(ctx); late != nil {
		return fmt.Errorf("%w: %w", ErrNotController, late)
	}
	return c.View().placed(node, replica)
}

// membershipOf returns the membership for a broker that joins.
func (c *Controller) membershipOf(b *Broker) Membership {
	if b == nil {
		return Membership{}
	}
	m := Membership{Identity: c.View().identity, Node: b.ID, Disk: b.Disk, Replica: b.Controller}
	for _, o := range c.View().Brokers() {
		m.Members = append(m.Members, Member{Node: o.ID, Replica: o.Controller, Disk: o.Disk, Addr: o.RPCAddr})
	}
	return m
}

// gone makes sure that a broker's old data directory is not in use when a new one replaces it.
// Either the new one answers at the broker's address, or none answers and the broker has been
// offline for a while.
func (c *Controller) gone(ctx context.Context, old *Broker, disk [16]byte) error {
	if old.ID == c.cfg.Node {
		return fmt.Errorf("%w: node id %d is that of the broker at %s, which runs: choose another --node-id", ErrFenced, old.ID, old.RPCAddr)
	}
	if old.RPCAddr != "" && c.cfg.Peers != nil {
		ctx, stop := context.WithTimeout(ctx, attemptTimeout)
		defer stop()
		if b, err := c.cfg.Peers.Ask(ctx, old.RPCAddr, MethodHello, nil); err == nil {
			if h, err := decode[hello](b); err == nil && h.Node == old.ID && h.Disk == old.Disk {
				return fmt.Errorf("%w: node id %d is that of the broker at %s, which runs: choose another --node-id", ErrFenced, old.ID, old.RPCAddr)
			} else if err == nil && h.Node == old.ID && h.Disk == disk {
				return nil
			}
		}
	}
	if !old.Offline {
		return fmt.Errorf("%w: node id %d belongs to another data directory that was in use a moment ago; waiting until it is known to be gone",
			ErrNotReady, old.ID)
	}
	return nil
}
