package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"tidewater/internal/wire"
)

// answerFenced is an answer to MethodRegister whose text says what an operator must do. The text of
// answerLater says for what the broker has to wait.
const (
	answerFenced = 4
	answerLater  = 5
)

// registerCall is the request of MethodRegister.
type registerCall struct {
	Registration
	// Replica is the broker's id in the controller's group, if it has a membership and asks whether
	// that is still valid; 0 if it has none.
	Replica uint64
	// PassedOn: another broker has forwarded the request to the leader.
	PassedOn bool
}

func (r *registerCall) encode() []byte {
	b := wire.AppendBool([]byte{helloVersion}, r.PassedOn)
	cmd := RegisterBroker{Registration: r.Registration}
	cmd.Registration.Build, cmd.Registration.Defaults = "", nil // the cluster's level is known only from the answer
	return cmd.appendTo(binary.AppendUvarint(b, r.Replica))
}

func decodeRegister(b []byte) (registerCall, error) {
	c := newCursor(b)
	c.hello()
	r := registerCall{PassedOn: c.bool(), Replica: c.uvarint()}
	var cmd RegisterBroker
	cmd.decode(c)
	r.Registration = cmd.Registration
	return r, c.end()
}

func decodeRegistered(b []byte) (Membership, error) {
	c := newCursor(b)
	c.hello()
	var m Membership
	var err error
	switch status := c.Uint8(); status {
	case answerDone:
		m = decodeMembership(c)
	case answerFenced:
		err = fmt.Errorf("%w: %s", ErrFenced, c.string())
	case answerLater:
		err = fmt.Errorf("%w: %s", ErrNotReady, c.string())
	default:
		c.Fail(fmt.Sprintf("answer %d is not known", status))
	}
	if bad := c.end(); bad != nil {
		return Membership{}, bad
	}
	return m, err
}

// handleRegister adds a broker to the cluster, or forwards the request to the leader. A repeated
// request gets the same answer.
func (c *Controller) handleRegister(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	r, err := decodeRegister(request)
	if err != nil {
		return nil, err
	}
	l := c.Leadership()
	if !l.Leading && !r.PassedOn && l.Leader != NoLeader {
		r.PassedOn = true
		return c.cfg.Peers.Call(ctx, l.Leader, MethodRegister, r.encode())
	}
	m, err := c.takeIn(ctx, r)
	switch {
	case err == nil:
		return appendMembership([]byte{helloVersion, answerDone}, &m), nil
	case errors.Is(err, ErrFenced):
		return wire.AppendBytes([]byte{helloVersion, answerFenced}, strings.TrimPrefix(err.Error(), ErrFenced.Error()+": ")), nil
	}
	return wire.AppendBytes([]byte{helloVersion, answerLater}, err.Error()), nil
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
			if h, err := decodeHello(b); err == nil && h.Node == old.ID && h.Disk == old.Disk {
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
