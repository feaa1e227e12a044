// Package limits shares the HTTP proxy's memory, processors and calls to other brokers among its
// clients, so that none of them can keep the others out.
//
// An HTTP request gets all that it needs at once, and may then be as slow as its client. So each
// client also has a fixed limit of its own (fair.Capped).
//
// All types are safe for concurrent use. Their locks are leaves, and there are no goroutines.
package limits

import (
	"context"
	"net/netip"
	"sync"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/proxy/internal/fault"
	"tidewater/security/auth"
)

// ClientOf returns the client as limits count it. Clients without a login count by their address.
func ClientOf(who *auth.Client) fair.Client {
	from, _ := netip.ParseAddr(who.Host) // the server has written it
	if who.Principal == auth.Anonymous {
		return fair.Client{Address: from}
	}
	return fair.Client{Address: from, User: string(who.Principal)}
}

var errBusy = fault.New(fault.TooMany, "the proxy has too many requests in progress; try again")

func reserve(ctx context.Context, of *fair.Capped, who *auth.Client, amount int64) (*fair.Reservation, error) {
	if r := of.Reserve(ctx, ClientOf(who), amount); r != nil {
		return r, nil
	}
	return nil, errBusy
}

// Turn waits for one unit of a limit. The caller calls done.
func Turn(ctx context.Context, of *fair.Capped, who *auth.Client) (done func(), _ error) {
	r, err := reserve(ctx, of, who, 1)
	return r.Release, err
}

// FreeBytes is what a request may use without a reservation. The limit of connections bounds the
// sum.
const FreeBytes = 64 << 10

// Memory is the memory for requests and their answers. One client reserves less than half of it.
type Memory struct {
	*fair.Capped
	perClient int64
}

// NewMemory returns the limit for the proxy's pool.
func NewMemory(pools *memory.Budget) *Memory {
	perClient := pools.Size(memory.Proxy) / 4
	return &Memory{pools.Limit(memory.Proxy, fair.Config{Overdraft: true}).PerClient(perClient), perClient}
}

// Reserve waits for memory. The caller calls Release. The result is nil for up to FreeBytes. It
// reserves at most the limit of one client; a caller that allocates more counts it with Resize.
func (m *Memory) Reserve(ctx context.Context, who *auth.Client, bytes int64) (*fair.Reservation, error) {
	if bytes <= FreeBytes {
		return nil, nil
	}
	return reserve(ctx, m.Capped, who, min(bytes, m.perClient))
}

// Admit refuses a client that holds more than it can have reserved. Its answers have turned out
// large, and it has not read them.
func (m *Memory) Admit(who *auth.Client) error {
	if m.UsedBy(ClientOf(who)) > 2*m.perClient {
		return errBusy
	}
	return nil
}

// Lane limits the calls in progress to one broker. Calls that wait for records have their own
// limit, so they delay no others.
type Lane struct {
	calls *fair.Capped
	waits *fair.Limit
}

// Call waits until a call may begin.
func (l *Lane) Call(ctx context.Context, who *auth.Client) (done func(), _ error) {
	return Turn(ctx, l.calls, who)
}

// Wait lets a call begin that waits for records. It returns nil if there are too many of these. The
// caller then asks without waiting.
func (l *Lane) Wait(who *auth.Client) (done func()) {
	share := new(fair.Share)
	if l.waits.Join(share, ClientOf(who)); !share.TryTake(1) {
		share.Leave()
		return nil
	}
	return share.Leave
}

// Lanes has a Lane for each broker, so one that hangs delays no call to another.
type Lanes struct {
	// Calls and Waits are the limits of each Lane. One client gets three quarters of Calls.
	Calls, Waits int64

	mu  sync.Mutex
	all map[int32]*Lane
}

// To returns the lane to a broker.
func (l *Lanes) To(node int32) *Lane {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = map[int32]*Lane{}
	}
	if l.all[node] == nil {
		l.all[node] = &Lane{fair.NewTurns(l.Calls, l.Calls*3/4), fair.New(fair.Config{Max: l.Waits})}
	}
	return l.all[node]
}
