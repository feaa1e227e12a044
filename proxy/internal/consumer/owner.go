package consumer

import (
	"context"
	"crypto/rand"
	"time"

	"tidewater/broker/loopback"
	"tidewater/internal/loop"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
)

const (
	// instanceBytes and partitionBytes are about the memory of an instance with its goroutine, and of
	// one partition with its metadata.
	instanceBytes, partitionBytes = 16 << 10, 256
	// callTimeout limits a call on the owner. tickEvery is how often an instance looks for work.
	callTimeout, tickEvery = 15 * time.Second, time.Second
	// farewellTimeout limits the last commit of an instance that ends without a request.
	farewellTimeout = 2 * time.Second
)

var (
	errNameTaken = fault.New(fault.NameTaken, "Consumer with specified consumer ID already exists in the specified consumer group.")
	errNoMemory  = fault.New(fault.TooMany, "the broker has no memory for more consumer instances or partitions; delete an instance")
)

// answer carries out a call on this broker.
func (s *Service) answer(ctx context.Context, c *Call) (Answer, error) {
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	if c.Verb == Create {
		return s.create(ctx, c)
	}
	s.mu.Lock()
	in := s.instances[c.id()]
	s.mu.Unlock()
	if in == nil {
		return Answer{}, errNotHere
	}
	if c.Verb == find {
		return Answer{}, nil
	}
	if err := in.lock(ctx); err != nil {
		return Answer{}, err
	}
	defer in.unlock()
	// The newest login has the groups and the address that ACLs see from now on.
	in.kafka, in.used = s.cfg.Brokers.As(c.Who), time.Now()
	return in.do(ctx, c)
}

func (s *Service) create(ctx context.Context, c *Call) (Answer, error) {
	o, err := parseOptions(c.Body)
	if err != nil {
		return Answer{}, err
	}
	in := &instance{
		s: s, turn: make(chan struct{}, 1), options: o, kafka: s.cfg.Brokers.As(c.Who), used: time.Now(),
		member: loopback.GroupMember{Group: c.Group, ID: c.id()}, cursor: rand.Text(),
	}
	// This checks the right to the group. It also creates __consumer_offsets, which the first poll
	// would otherwise wait for.
	if _, err := in.kafka.Coordinator(ctx, c.Group); err != nil {
		return Answer{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.done.Err() != nil:
		return Answer{}, errNotHere
	case s.instances[in.member.ID] != nil:
		return Answer{}, errNameTaken
	case s.perUser[c.Who.Principal] >= s.cfg.PerUser:
		return Answer{}, fault.New(fault.TooMany, "%s has %d consumer instances on broker %d; delete one, or raise proxy-consumers-max",
			c.Who.Principal, s.cfg.PerUser, s.cfg.Node)
	}
	if s.state.Join(&in.memory, limits.ClientOf(&c.Who)); !in.memory.TryTake(instanceBytes) {
		in.memory.Leave()
		return Answer{}, errNoMemory
	}
	s.instances[in.member.ID] = in
	s.perUser[c.Who.Principal]++
	var life context.Context
	life, in.end = context.WithCancel(s.done)
	a := Answer{Cursor: in.cursor}
	s.running.Go(func() { in.run(life) })
	return a, nil
}

// Instances returns how many instances this broker has.
func (s *Service) Instances() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.instances)
}

// Close ends the instances of this broker, and the polls that wait here. While the Kafka API still
// answers, each instance commits and leaves its group.
func (s *Service) Close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.running.Wait()
}

// lock waits for the instance's turn.
func (in *instance) lock(ctx context.Context) error {
	select {
	case in.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	if in.removed {
		in.unlock()
		return errNotHere
	}
	return nil
}

func (in *instance) unlock() { <-in.turn }

// run keeps the instance in its group until it is deleted, it is idle, or the broker closes.
func (in *instance) run(life context.Context) {
	for idle := false; !idle && loop.Sleep(life, tickEvery) == nil && in.lock(life) == nil; in.unlock() {
		if idle = time.Since(in.used) > in.s.cfg.Idle; !idle {
			in.tick(life)
		}
	}
	ctx, stop := context.WithTimeout(context.Background(), farewellTimeout)
	defer stop()
	// An idle instance must go in any case. A broker that closes does not wait for a slow request.
	turn := ctx
	if life.Err() == nil {
		turn = life
	}
	if in.lock(turn) == nil {
		defer in.unlock()
		in.remove(ctx)
	}
}

// remove commits what is confirmed, leaves the group, and frees the instance's name.
func (in *instance) remove(ctx context.Context) {
	in.unsubscribe(ctx)
	in.removed = true
	in.end()
	in.memory.Leave()
	s, user := in.s, in.kafka.Who.Principal
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.instances, in.member.ID)
	if s.perUser[user]--; s.perUser[user] == 0 {
		delete(s.perUser, user)
	}
}
