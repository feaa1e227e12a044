package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"tidewater/broker/peer"
	"tidewater/internal/record"
)

const (
	// requestsMax limits the current requests of a broker. It is far below sessionWindow, so that a
	// repeated request is always recognised.
	requestsMax = sessionWindow / 4
	// requestTimeout is for callers without a deadline. attemptTimeout is for one call to the leader;
	// after it the caller looks for another leader.
	requestTimeout = 30 * time.Second
	attemptTimeout = 5 * time.Second
	// retryEvery is the pause between attempts. Without it, brokers without a leader would cause load.
	retryEvery = 100 * time.Millisecond
)

// leaderAnswer is the answer to MethodPropose, MethodRead and MethodRegister.
type leaderAnswer struct {
	Status byte         `cbor:"1,keyasint,omitempty"`
	Index  record.Index `cbor:"2,keyasint,omitempty"` // up to which the leader has applied the log
	Member *Membership  `cbor:"3,keyasint,omitempty"` // of a broker that has registered
	Reason string       `cbor:"4,keyasint,omitempty"`
}

// The values of leaderAnswer.Status.
const (
	answerDone      = 0
	answerNotLeader = 1 // nothing was proposed, or it was replaced
	answerUnknown   = 2 // it may still happen
	answerRefused   = 3 // Reason says why it never can
	answerFenced    = 4 // Reason says what an operator must do
	answerLater     = 5 // Reason says what the broker has to wait for
)

// do sends a command to the leader, and waits until this replica has applied it. If the command may
// have been lost on the way, it is sent again with the same request id, so that it is applied once.
func (c *Controller) do(ctx context.Context, cmd Command) (any, error) {
	if c.cfg.Session == 0 {
		return c.doHere(ctx, EncodeCommand(nil, RequestID{}, cmd))
	}
	ctx, stop := withDeadline(ctx)
	defer stop()
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %d requests are under way", ErrNotController, requestsMax)
	}
	id := RequestID{Node: c.cfg.Node, Session: c.cfg.Session, Seq: c.seq.Add(1)}
	answered, forget := c.machine.await(id)
	defer forget()
	data := EncodeCommand(nil, id, cmd)
	sent := false // an attempt without an answer may still succeed
	for {
		err := c.attempt(ctx, data)
		select {
		case o := <-answered:
			return o.result, o.err
		default:
		}
		switch {
		case err == nil, errors.Is(err, errRepeated):
			// A snapshot replaced the log on this replica, so the result of the command is lost.
			return nil, fmt.Errorf("%w: it was carried out while this broker was behind", ErrUnknownOutcome)
		case errors.Is(err, ErrInvalidRequest), errors.Is(err, ErrClosed):
			return nil, err
		}
		sent = sent || errors.Is(err, ErrUnknownOutcome)
		if c.cfg.Peers == nil {
			return nil, err
		}
		select {
		case o := <-answered:
			return o.result, o.err
		case <-time.After(retryEvery):
		case <-ctx.Done():
			if sent {
				return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
			}
			return nil, notController(err)
		}
	}
}

func withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, requestTimeout)
}

// attempt sends a command to the leader, which may be this broker. It returns nil when this replica
// has applied the command.
func (c *Controller) attempt(ctx context.Context, data []byte) error {
	l := c.Leadership()
	if l.Leading || c.cfg.Peers == nil {
		_, err := c.doHere(ctx, data)
		return err
	}
	at, err := c.callLeader(ctx, l, MethodPropose, data)
	if err != nil {
		return err
	}
	if err := c.waitApplied(ctx, at); err != nil {
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return nil
}

// doHere proposes a command to this broker's own replica, and waits for its result. There is no
// result if the group's loop stopped before it ran the task.
func (c *Controller) doHere(ctx context.Context, data []byte) (any, error) {
	answered := make(chan outcome, 1)
	c.submit(data, func(result any, err error) { answered <- outcome{result, err} })
	select {
	case o := <-answered:
		return o.result, o.err
	case <-c.machine.stopped:
		select {
		case o := <-answered:
			return o.result, o.err
		default:
			return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, ErrClosed)
		}
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
	}
}

// callLeader makes a call whose answer is an Index of the log.
func (c *Controller) callLeader(ctx context.Context, l Leadership, m peer.Method, request []byte) (record.Index, error) {
	if l.Leader == NoLeader {
		return 0, c.noLeader()
	}
	ctx, stop := context.WithTimeout(ctx, attemptTimeout)
	defer stop()
	answer, err := c.cfg.Peers.Call(ctx, l.Leader, m, request)
	if err != nil {
		return 0, fmt.Errorf("%w: ask the controller, broker %d: %w", ErrUnknownOutcome, l.Leader, err)
	}
	return decodeAnswer(answer)
}

// notController wraps err as ErrNotController, unless it is one.
func notController(err error) error {
	if errors.Is(err, ErrNotController) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrNotController, err)
}

// noLeader returns an error that says how to get the controller back.
func (c *Controller) noLeader() error {
	up, all := 0, 0
	for _, b := range c.View().brokers {
		if all++; b.ID == c.cfg.Node {
			up++
		} else if _, ok := c.cfg.Peers.Up(b.ID); ok {
			up++
		}
	}
	return fmt.Errorf("%w: no leader is known; %d of %d brokers answer, and a majority of the controller's voters is needed: start those that are down",
		ErrNotController, up, all)
}

// catchUp waits until this replica has applied everything that the leader had committed. Then a
// plan is based on a view with all earlier changes.
func (c *Controller) catchUp(ctx context.Context) error {
	if c.cfg.Peers == nil {
		return c.leading()
	}
	ctx, stop := withDeadline(ctx)
	defer stop()
	for {
		l := c.Leadership()
		// A leader stays Ready for a while after the others have replaced it.
		if l.Leading && l.Ready && c.confirm(ctx) == nil {
			return nil
		}
		err := fmt.Errorf("%w: %w", ErrNotController, ErrNotReady)
		if !l.Leading {
			var at record.Index
			if at, err = c.callLeader(ctx, l, MethodRead, nil); err == nil {
				return c.waitApplied(ctx, at)
			}
		}
		select {
		case <-time.After(retryEvery):
		case <-c.machine.stopped:
			return fmt.Errorf("%w: %w", ErrNotController, ErrClosed)
		case <-ctx.Done():
			return notController(err)
		}
	}
}

// Fresh returns a view that shows everything that was committed before the call. The leader
// confirms with a majority that it still leads.
func (c *Controller) Fresh(ctx context.Context) (*View, error) {
	if err := c.catchUp(ctx); err != nil {
		return nil, err
	}
	return c.View(), nil
}

// leading returns an error if there is no leader. So no plan is made for a change that would fail
// anyway.
func (c *Controller) leading() error {
	if l := c.Leadership(); !l.Leading {
		return ErrNotController
	} else if !l.Ready {
		return fmt.Errorf("%w: %w", ErrNotController, ErrNotReady)
	}
	return nil
}

// waitApplied waits until the view shows the entry at, and the requests up to it have their
// results.
func (c *Controller) waitApplied(ctx context.Context, at record.Index) error {
	return c.wait(ctx, func() bool { return c.machine.told.Load() >= uint64(at) })
}

// handlePropose proposes another broker's command here.
func (c *Controller) handlePropose(ctx context.Context, _ int32, data []byte) ([]byte, error) {
	if _, _, err := DecodeCommand(data); err != nil {
		return encode(leaderAnswer{Status: answerRefused, Reason: err.Error()}), nil
	}
	if !c.Leadership().Leading {
		return encode(leaderAnswer{Status: answerNotLeader}), nil
	}
	_, err := c.doHere(ctx, data)
	switch {
	case errors.Is(err, ErrNotController):
		return encode(leaderAnswer{Status: answerNotLeader}), nil
	case errors.Is(err, ErrUnknownOutcome):
		return encode(leaderAnswer{Status: answerUnknown}), nil
	case errors.Is(err, ErrInvalidRequest) && checkCommandSize(data) != nil:
		return encode(leaderAnswer{Status: answerRefused, Reason: err.Error()}), nil
	}
	// The replica of the requesting broker gets the same result when it applies the command.
	return c.answerIndex(), nil
}

// handleRead returns how far this replica's log is committed, if it leads and a majority confirms
// that.
func (c *Controller) handleRead(ctx context.Context, _ int32, _ []byte) ([]byte, error) {
	if c.leading() != nil || c.confirm(ctx) != nil {
		return encode(leaderAnswer{Status: answerNotLeader}), nil
	}
	return c.answerIndex(), nil
}

// confirm asks a majority whether this replica still leads.
func (c *Controller) confirm(ctx context.Context) error {
	confirmed := make(chan error, 1)
	err := c.cfg.Raft.Do(func(p Proposer) { p.ReadIndex(func(_ record.Index, err error) { confirmed <- err }) })
	if err == nil {
		select {
		case err = <-confirmed:
		case <-c.machine.stopped:
			err = ErrClosed
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return err
}

func (c *Controller) answerIndex() []byte {
	return encode(leaderAnswer{Status: answerDone, Index: c.View().applied})
}

func decodeAnswer(b []byte) (record.Index, error) {
	a, err := decode[leaderAnswer](b)
	switch {
	case err != nil:
		return 0, fmt.Errorf("%w: read the controller's answer: %w", ErrUnknownOutcome, err)
	case a.Status == answerDone:
		return a.Index, nil
	case a.Status == answerNotLeader:
		return 0, fmt.Errorf("%w: the broker asked does not lead any more", ErrNotController)
	case a.Status == answerRefused:
		return 0, fmt.Errorf("%w: %s", ErrInvalidRequest, a.Reason)
	}
	return 0, ErrUnknownOutcome
}

// Handle registers the controller's handlers. Call it before the network knows the other brokers.
func (c *Controller) Handle(register func(peer.Method, peer.CallHandler)) {
	register(MethodPropose, c.handlePropose)
	register(MethodRead, c.handleRead)
	register(MethodRegister, c.handleRegister)
	register(MethodQuorum, c.handleQuorum)
	if c.cfg.Space != nil {
		register(MethodSpace, c.handleSpace)
	}
	if c.cfg.Groups != nil {
		register(MethodGroups, c.handleGroups)
		register(MethodChange, c.handleChange)
	}
	if c.cfg.Sizes != nil {
		register(MethodSizes, c.handleSizes)
	}
}

// tellPeers gives the network the addresses of the newest view, or those of the membership while
// the view has none.
func (c *Controller) tellPeers(v *View) {
	addrs := c.cfg.Membership.addrs()
	maps.Copy(addrs, v.peerAddrs(c.cfg.Node))
	c.cfg.Peers.SetPeers(addrs)
}

// peerAddrs returns the addresses of the other brokers.
func (v *View) peerAddrs(self int32) map[int32]string {
	out := map[int32]string{}
	for _, b := range v.brokers {
		if b.ID != self && b.RPCAddr != "" {
			out[b.ID] = b.RPCAddr
		}
	}
	return out
}

// followPeers updates the network's addresses when the view changes.
func (c *Controller) followPeers() {
	if c.cfg.Peers == nil {
		return
	}
	c.tellPeers(c.View())
	c.Subscribe(func(old, now *View) {
		if !maps.Equal(old.peerAddrs(c.cfg.Node), now.peerAddrs(c.cfg.Node)) {
			c.tellPeers(now)
		}
	})
}
