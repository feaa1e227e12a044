package fair

import "sync"

// StorageLimit shares out a limit for what clients leave behind when they go, such as committed
// offsets. A client may leave more while its address and its user have at most seven times what is
// free. It is safe for concurrent use.
type StorageLimit struct {
	limit *Limit

	mu     sync.Mutex
	shares map[Client]*Share // of those that have something
}

// NewStorageLimit returns a limit for what all clients may leave together.
func NewStorageLimit(limit int64) *StorageLimit {
	return &StorageLimit{limit: New(Config{Max: limit}), shares: map[Client]*Share{}}
}

// Used returns what all clients have left.
func (s *StorageLimit) Used() int64 { return s.limit.Used() }

// UsedBy returns what one client has left.
func (s *StorageLimit) UsedBy(c Client) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if share := s.shares[c]; share != nil {
		return share.Used()
	}
	return 0
}

// Max returns the limit.
func (s *StorageLimit) Max() int64 { return s.limit.Max() }

// Fits reports whether a client may leave so much more.
func (s *StorageLimit) Fits(c Client, more int64) bool {
	if more <= 0 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.limit.Used()+more > s.limit.Max() {
		return false
	}
	share := s.open(c)
	fits := share.TryTake(more)
	if fits {
		share.Add(-more)
	}
	s.close(c)
	return fits
}

// Add changes what a client has left, whether or not it fits: what is in a log already, and loaded
// from there, is never refused.
func (s *StorageLimit) Add(c Client, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open(c).Add(n)
	s.close(c)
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
