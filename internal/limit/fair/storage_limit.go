package fair

import "sync"

// StorageLimit shares out a limit for what clients leave behind when they go, such as committed
// offsets. A client may leave more while it has at most seven times what is free. A client is a
// user at any address, or an address without a user. It is safe for concurrent use.
type StorageLimit struct {
	// Exhausted reports that the broker's memory is nearly full; see Admits. It may be nil. Set it
	// before the first use.
	Exhausted func() bool

	limit *Limit

	mu     sync.Mutex
	shares map[Client]*Share // of those that have something
	small  int64             // what all small users have together
	modest int64             // and all modest users, which include the small ones
}

// A user is small while it has at most one part in smallUserShare of the limit. Small users
// together always get one part in smallUsersShare, because Add lets a greedy user exceed the limit.
const smallUserShare, smallUsersShare = 128, 16

// A user is modest while it has at most one part in modestUserShare of the limit. Modest users
// together always get one part in modestUsersShare.
const modestUserShare, modestUsersShare = 16, 8

// NewStorageLimit returns a limit for what all clients may leave together.
func NewStorageLimit(limit int64) *StorageLimit {
	return &StorageLimit{limit: New(Config{Max: limit}), shares: map[Client]*Share{}}
}

// Used returns what all clients have left.
func (s *StorageLimit) Used() int64 { return s.limit.Used() }

// Max returns the limit.
func (s *StorageLimit) Max() int64 { return s.limit.Max() }

// Fits reports whether a client may leave so much more.
func (s *StorageLimit) Fits(c Client, more int64) bool {
	if more <= 0 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	share := s.open(c)
	defer s.close(c)
	free := s.Max() - s.Used() - more
	if share.hasUser() && !c.Admin {
		// The amounts after the change count, so that one large request cannot take all that is free.
		has := share.owner.used + more
		// Other brokers can add any amount for no user. That must not stop users of modest size.
		if unowned := s.shares[Client{}]; unowned != nil && has <= s.Max()/modestUserShare {
			free += unowned.Used()
		}
		// A failover also adds any amount for a greedy user.
		if has <= s.Max()/modestUserShare && s.modest+more <= s.Max()/modestUsersShare {
			return true
		}
		return has <= moreFactor*free || has <= s.Max()/smallUserShare && s.small+more <= s.Max()/smallUsersShare
	}
	fits := free >= 0 && share.TryTake(more)
	if fits {
		share.Add(-more)
	}
	return fits
}

// Admits is Fits for something new, which running work does not depend on. While memory is
// exhausted, it admits only small clients and administrators.
func (s *StorageLimit) Admits(c Client, more int64) bool {
	if more > 0 && !c.Admin && s.Exhausted != nil && s.Exhausted() && s.usedBy(c)+more > s.Max()/smallUserShare {
		return false
	}
	return s.Fits(c, more)
}

func (s *StorageLimit) usedBy(c Client) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.close(c)
	return s.open(c).owner.used
}

// Add changes what a client has left, whether or not it fits: what is in a log already, and loaded
// from there, is never refused.
func (s *StorageLimit) Add(c Client, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	share := s.open(c)
	s.count(share, -1)
	share.Add(n)
	s.count(share, 1)
	s.close(c)
}

// count adds what the user of a share has to the sums of its size. sign is 1 or -1.
func (s *StorageLimit) count(share *Share, sign int64) {
	if !share.hasUser() {
		return
	}
	if share.owner.used <= s.Max()/smallUserShare {
		s.small += sign * share.owner.used
	}
	if share.owner.used <= s.Max()/modestUserShare {
		s.modest += sign * share.owner.used
	}
}

// open returns the share of a client, and close forgets it if it is empty.
func (s *StorageLimit) open(c Client) *Share {
	share := s.shares[c]
	if share == nil {
		share = new(Share)
		s.limit.Join(share, c)
		s.shares[c] = share
	}
	return share
}

func (s *StorageLimit) close(c Client) {
	if share := s.shares[c]; share.Used() == 0 {
		share.Leave()
		delete(s.shares, c)
	}
}
