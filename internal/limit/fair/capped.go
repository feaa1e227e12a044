package fair

import (
	"context"
	"sync"
	"time"
)

// Capped adds a fixed limit for each client to a Limit. It is for work that gets all that it needs
// at once, and may then be slow. A client is a user, or an address without a user. It first waits
// for its own limit, so it cannot fill the common queue. Capped is safe for concurrent use.
type Capped struct {
	all       *Limit
	perClient int64

	mu      sync.Mutex
	clients map[Owner]*clientLimit // those that have a reservation, or wait for one
}

type clientLimit struct {
	*Limit
	reservations int
}

// PerClient returns l with a limit for each client. A client's last reservation can pass it.
func (l *Limit) PerClient(limit int64) *Capped {
	return &Capped{all: l, perClient: limit, clients: map[Owner]*clientLimit{}}
}

// NewTurns limits how many things happen at once, in total and for each client.
func NewTurns(total, perClient int64) *Capped { return New(Config{Max: total}).PerClient(perClient) }

// Used returns what all clients have reserved.
func (c *Capped) Used() int64 { return c.all.Used() }

// UsedBy returns what one client has reserved.
func (c *Capped) UsedBy(client Client) int64 {
	c.mu.Lock()
	own := c.clients[client.Owner()]
	c.mu.Unlock()
	if own == nil {
		return 0
	}
	return own.Used()
}

// Reservation is a part of a Capped. The methods of a nil Reservation do nothing.
type Reservation struct {
	of       *Capped
	client   Owner
	own, all Share
}

// Open returns an empty reservation. The caller calls Release.
func (c *Capped) Open(client Client) *Reservation {
	r := &Reservation{of: c, client: client.Owner()}
	c.mu.Lock()
	own := c.clients[r.client]
	if own == nil {
		own = &clientLimit{Limit: New(Config{Max: c.perClient})}
		c.clients[r.client] = own
	}
	own.reservations++
	c.mu.Unlock()
	own.Join(&r.own, Client{})
	c.all.Join(&r.all, client)
	return r
}

// Reserve waits for an amount above 0. It returns nil if ctx ends first.
func (c *Capped) Reserve(ctx context.Context, client Client, amount int64) *Reservation {
	r := c.Open(client)
	for _, share := range []*Share{&r.own, &r.all} {
		if n, _ := share.Take(ctx, amount, amount); n == 0 {
			r.Release()
			return nil
		}
	}
	return r
}

// Do runs fn while the client holds one unit. It returns false if ctx ends before the client's
// turn.
func (c *Capped) Do(ctx context.Context, client Client, fn func()) bool {
	r := c.Reserve(ctx, client, 1)
	if r == nil {
		return false
	}
	defer r.Release()
	fn()
	return true
}

// Resize sets the reservation to what is really needed. It does not wait.
func (r *Reservation) Resize(amount int) {
	if r != nil {
		more := int64(amount) - r.all.Used()
		r.own.Add(more)
		r.all.Add(more)
	}
}

// ReleaseAfter ends the reservation after d, or when the caller calls release, if that is earlier.
// It replaces Release.
func (r *Reservation) ReleaseAfter(d time.Duration) (release func()) {
	timer := time.AfterFunc(d, r.Release)
	return func() {
		if timer.Stop() {
			r.Release()
		}
	}
}

// Release ends the reservation. It must be called once.
func (r *Reservation) Release() {
	if r == nil {
		return
	}
	r.all.Leave() // first, so that a client that waits already comes before this client's next turn
	r.own.Leave()
	c := r.of
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clients[r.client].reservations--; c.clients[r.client].reservations == 0 {
		delete(c.clients, r.client)
	}
}
