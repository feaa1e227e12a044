package fair

import (
	"container/heap"
	"context"
	"math"
	"net/netip"
	"sync"
	"time"

	"tidewater/internal/clientnet"
)

const (
	// moreFactor and firstFactor say how many times the free amount an owner may hold and still get
	// more: the first for a connection that holds something, the second for one that holds nothing.
	moreFactor  = 7
	firstFactor = 31
	// A client that holds less than one part in modestShare of the limit may pass the soft limit.
	modestShare = 32
	// The overdraft is one part in overdraftShare of the limit. It serves an owner up to one part in
	// overdraftOwnerShare, so one owner cannot use it up.
	overdraftShare, overdraftOwnerShare = 8, 16
	// passedMax is how many of those that may not get more yet are passed over when something is
	// released. The others look for themselves, at the latest after lookMax.
	passedMax = 64
	// lookMin and lookMax are how long a client waits until it looks again and calls Config.Pressed.
	lookMin = 100 * time.Millisecond
	lookMax = 800 * time.Millisecond
)

// Config describes a Limit.
type Config struct {
	// Max is what all clients may hold together, above 0. It can be passed by the last amount that is
	// granted.
	Max int64
	// Reserve is the part of Max that only administrators get.
	Reserve int64
	// UserMax is the amount from which on a user gets nothing but Own. It is for amounts that a user
	// can hold for long. 0 is no such limit, and administrators have none.
	UserMax int64
	// Own is what each connection may hold, whatever the others hold.
	Own int64
	// OwnSharesMax ends Own for a user while so many of its other connections hold something. 0 is no
	// limit, for an Own that is small even when all connections use it.
	OwnSharesMax int
	// Overdraft lets each user, or address without a user, hold a sixteenth of Max although others have
	// filled the limit. These grants add up to at most an eighth of Max. It is for pools of bytes, not
	// for turns or counts that must be exact.
	Overdraft bool
	// Pressed is called again and again by each client that waits. It can make others release what they
	// hold. Nil does nothing.
	Pressed func()
	// While Exhausted returns true, only administrators get more than ExhaustedMax for each user, or
	// for each address without a user. It may be nil, and must take no lock.
	Exhausted    func() bool
	ExhaustedMax int64
}

// Limit is an amount that clients share. It is safe for concurrent use.
type Limit struct {
	cfg Config

	mu        sync.Mutex
	used      int64
	overdrawn int64 // the part of used that came from the overdraft
	softMax   int64
	accounts  map[Owner]*account
	owners    int // those that hold something
	waiting   queue
	turn      int64 // the tag of the newest waiter that was served
}

// Client says whose a Share is.
type Client struct {
	Address netip.Addr
	User    string // empty as long as it is unknown
	Admin   bool
}

// Owner is an address or a user. It can be the key of a map.
type Owner struct {
	address netip.Prefix // see clientnet: an IPv6 client can use any address of its network
	user    string
}

// Owner returns the user, or the address if the user is unknown. So further addresses gain a user
// nothing, and users behind one proxy do not count for each other.
func (c Client) Owner() Owner {
	if c.User == "" {
		return Owner{address: clientnet.Of(c.Address)}
	}
	return Owner{user: c.User}
}

// String returns the user, or else the address or network, for a message.
func (o Owner) String() string {
	switch {
	case o.user != "":
		return o.user
	case o.address.IsSingleIP():
		return o.address.Addr().String()
	case o.address.IsValid():
		return o.address.String()
	}
	return "an unknown client"
}

// account is what one owner holds.
type account struct {
	used    int64
	shares  int
	holding int   // how many of these hold something
	last    int64 // the tag of its newest waiter
}

// Share is what one connection holds of a Limit. Join makes it, Leave ends it.
type Share struct {
	limit     *Limit
	client    Client
	owner     *account
	used      int64
	overdrawn int64 // the part of used that came from the overdraft
}

// New returns a limit.
func New(cfg Config) *Limit {
	return &Limit{cfg: cfg, softMax: math.MaxInt64, accounts: map[Owner]*account{}}
}

// Used returns what all clients hold.
func (l *Limit) Used() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.used
}

// UsedBy returns what the owner of a client holds.
func (l *Limit) UsedBy(c Client) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a := l.accounts[c.Owner()]; a != nil {
		return a.used
	}
	return 0
}

// Max returns Config.Max.
func (l *Limit) Max() int64 { return l.cfg.Max }

// SetSoftMax sets a second limit, which can change. While all clients together hold that much, only
// administrators and clients that hold little get more.
func (l *Limit) SetSoftMax(n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.softMax = n
	l.serve()
}

// SoftMax returns what SetSoftMax has set, or math.MaxInt64.
func (l *Limit) SoftMax() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.softMax
}

// Waiting returns how many clients wait.
func (l *Limit) Waiting() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiting)
}

// Join makes s the empty share of a client.
func (l *Limit) Join(s *Share, c Client) {
	l.mu.Lock()
	defer l.mu.Unlock()
	*s = Share{limit: l, client: c}
	s.open()
}

// Leave releases what s holds. Nothing may wait for s.
func (s *Share) Leave() {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	s.add(-s.used)
	s.close()
	l.serve()
}

// Is tells s whose it is, after a login.
func (s *Share) Is(c Client) {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	used, overdrawn := s.used, s.overdrawn
	s.add(-used)
	s.close()
	s.client = c
	s.open()
	s.add(used)
	s.addOverdrawn(overdrawn)
}

// Limit returns what s is a share of.
func (s *Share) Limit() *Limit { return s.limit }

// Used returns what s holds.
func (s *Share) Used() int64 {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	return s.used
}

// Add adds n to what s holds without asking, or releases it if n is negative.
func (s *Share) Add(n int64) {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	s.add(n)
	if n < 0 {
		l.serve()
	}
}

// Take waits until s may hold more, and takes up to half of what is free, at most want and at least
// the smaller of want and least. Both are above 0. It returns 0 when ctx ends first.
func (s *Share) Take(ctx context.Context, want, least int64) (n int64, waited bool) {
	l := s.limit
	l.mu.Lock()
	if n = l.grant(s, want, least); n > 0 {
		l.mu.Unlock()
		return n, false
	}
	w := &waiter{share: s, want: want, least: least, served: make(chan struct{})}
	l.enqueue(w)
	l.mu.Unlock()

	look := lookMin
	timer := time.NewTimer(look)
	defer timer.Stop()
	for {
		select {
		case <-w.served:
			return w.got, true
		case <-ctx.Done():
			return l.giveUp(w), true
		case <-timer.C:
		}
		if l.cfg.Pressed != nil {
			l.cfg.Pressed()
		}
		l.retry(w)
		look = min(2*look, lookMax)
		timer.Reset(look)
	}
}

// TryTake takes n if s may hold more now.
func (s *Share) TryTake(n int64) bool {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	return s.limit.grant(s, n, n) > 0
}

// Excessive reports whether s holds no less than the average connection of its owner, and its owner
// no less than the average owner. The owner is the user, or the address if the user is unknown.
// Whatever clients do, this is true for some of them.
func (s *Share) Excessive() bool {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	return s.excessive()
}

// Over reports whether s holds more than an equal part of total: total is divided by owner, and
// then by connection, among those that hold something. If no share that is over gets more, all
// together hold at most total more.
func (s *Share) Over(total int64) bool {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	return s.used > total/int64(max(s.limit.owners, 1))/int64(max(s.owner.holding, 1))
}

// OwnerOver reports whether the owner of s holds at least an equal part of total.
func (s *Share) OwnerOver(total int64) bool {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	return s.owner.used >= total/int64(max(s.limit.owners, 1))
}

// Blocks reports whether s is Excessive and somebody waits.
func (s *Share) Blocks() bool {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	return len(s.limit.waiting) > 0 && s.excessive()
}

func (s *Share) excessive() bool {
	l, a := s.limit, s.owner
	return s.used > 0 && s.used*int64(a.holding) >= a.used && a.used*int64(l.owners) >= l.used
}

func (s *Share) hasUser() bool { return s.client.User != "" }

// hasOwnPart reports whether Config.Own applies to s.
func (s *Share) hasOwnPart() bool {
	most := s.limit.cfg.OwnSharesMax
	return most == 0 || !s.hasUser() || s.owner.holding-one(s.used > 0) < most
}

// grant adds what s may have now and returns it, 0 for nothing.
func (l *Limit) grant(s *Share, want, least int64) int64 {
	least = min(want, least)
	if s.used+least <= l.cfg.Own && s.hasOwnPart() {
		s.add(least)
		return least
	}
	free := l.cfg.Max - l.used
	if !s.client.Admin {
		if l.used >= l.softMax && s.owner.used > l.cfg.Max/modestShare {
			return 0
		}
		if l.cfg.Exhausted != nil && l.cfg.Exhausted() && s.owner.used+least > l.cfg.ExhaustedMax {
			return 0
		}
		if l.cfg.UserMax > 0 && s.hasUser() && s.owner.used >= l.cfg.UserMax {
			return 0
		}
		free -= l.cfg.Reserve
		factor := int64(moreFactor)
		if s.used == 0 {
			factor = firstFactor
		}
		if s.owner.used > factor*free {
			return l.grantOverdraft(s, want, least)
		}
	}
	if free <= 0 {
		return l.grantOverdraft(s, want, least)
	}
	n := min(want, max(min(free, l.softMax-l.used)/2, least))
	s.add(n)
	return n
}

// grantOverdraft is grant for a full limit. It ignores how much others hold, because Add and a
// large last grant let one owner hold any amount.
func (l *Limit) grantOverdraft(s *Share, want, least int64) int64 {
	room := min(l.cfg.Max/overdraftOwnerShare-s.owner.used, l.cfg.Max/overdraftShare-l.overdrawn)
	if !l.cfg.Overdraft || least > room {
		return 0
	}
	n := min(want, max(min(room, l.softMax-l.used)/4, least)) // leaves most for other connections
	s.add(n)
	s.addOverdrawn(n)
	return n
}

// OwnerUsed returns what all shares of the same user hold, or of the same address without a user.
func (s *Share) OwnerUsed() int64 {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	return s.owner.used
}

func (s *Share) addOverdrawn(n int64) {
	s.overdrawn += n
	s.limit.overdrawn += n
}

// add changes what s, its owner and all hold.
func (s *Share) add(n int64) {
	l, a := s.limit, s.owner
	if n < 0 { // the overdraft is repaid first, so a connection that is never idle does not keep it
		s.addOverdrawn(max(n, -s.overdrawn))
	}
	a.holding -= one(s.used > 0)
	l.owners -= one(a.used > 0)
	s.used += n
	a.used += n
	l.used += n
	a.holding += one(s.used > 0)
	l.owners += one(a.used > 0)
}

func one(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

func (s *Share) open() {
	l, owner := s.limit, s.client.Owner()
	if s.owner = l.accounts[owner]; s.owner == nil {
		s.owner = &account{}
		l.accounts[owner] = s.owner
	}
	s.owner.shares++
}

func (s *Share) close() {
	if s.owner.shares--; s.owner.shares == 0 {
		delete(s.limit.accounts, s.client.Owner())
	}
}

// waiter is a Take that waits.
type waiter struct {
	share       *Share
	want, least int64
	got         int64
	served      chan struct{} // closed when got is set
	// tag is the turn: the lowest is served first.
	tag   int64
	place int // in the queue
}

// enqueue assigns w its turn. The tag is one request behind the newest one of the same user (or
// address, if the user is unknown). It is never earlier than the turn being served, so an idle
// client cannot save up turns.
func (l *Limit) enqueue(w *waiter) {
	whose := w.share.owner
	if w.share.client.Admin {
		w.tag = l.turn
	} else {
		whose.last = max(whose.last, l.turn) + w.least
		w.tag = whose.last
	}
	heap.Push(&l.waiting, w)
}

// serve grants what was released to those that wait, in the order of their turns.
func (l *Limit) serve() {
	var passed []*waiter
	for len(l.waiting) > 0 && len(passed) < passedMax {
		// Administrators are first in the queue. If one of the others is next and only the reserve is left,
		// the limit is full for all waiters.
		full := l.used >= l.cfg.Max || !l.waiting[0].share.client.Admin && l.used >= l.cfg.Max-l.cfg.Reserve
		if full && !l.cfg.Overdraft {
			break
		}
		w := heap.Pop(&l.waiting).(*waiter)
		if !l.finish(w) {
			passed = append(passed, w)
		}
	}
	for _, w := range passed {
		heap.Push(&l.waiting, w)
	}
}

// finish grants w, which is in no queue, what it may have.
func (l *Limit) finish(w *waiter) bool {
	if w.got = l.grant(w.share, w.want, w.least); w.got == 0 {
		return false
	}
	l.turn = max(l.turn, w.tag)
	close(w.served)
	return true
}

// retry looks whether w, which may have been passed over, may have something now.
func (l *Limit) retry(w *waiter) {
	// On busy processors, thousands of waiters would queue for the lock, ahead of those that release.
	if !l.mu.TryLock() {
		return
	}
	defer l.mu.Unlock()
	if w.got > 0 {
		return
	}
	heap.Remove(&l.waiting, w.place)
	if !l.finish(w) {
		heap.Push(&l.waiting, w)
	}
}

// giveUp removes w from the queue. What it got in the meantime is released.
func (l *Limit) giveUp(w *waiter) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.got == 0 {
		heap.Remove(&l.waiting, w.place)
		return 0
	}
	w.share.add(-w.got)
	l.serve()
	return 0
}

// queue is a heap of waiters by tag.
type queue []*waiter

func (q queue) Len() int           { return len(q) }
func (q queue) Less(i, j int) bool { return q[i].tag < q[j].tag }
func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].place, q[j].place = i, j
}
func (q *queue) Push(x any) {
	w := x.(*waiter)
	w.place = len(*q)
	*q = append(*q, w)
}
func (q *queue) Pop() any {
	old := *q
	w := old[len(old)-1]
	old[len(old)-1] = nil
	*q = old[:len(old)-1]
	return w
}
