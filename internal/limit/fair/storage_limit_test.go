package fair

import "testing"

// Shows that greedy clients leave room for what others leave behind, that more than the limit is
// accepted if it is there already, and that nothing is left when all is given back.
func TestStoredIsSharedOut(t *testing.T) {
	const limit = 1 << 20
	s := NewStorageLimit(limit)
	given := map[Client]int64{}
	for i := range 4 {
		c := Client{Address: address(i)}
		free := limit - s.Used()
		for s.Fits(c, 100) {
			s.Add(c, 100)
			given[c] += 100
		}
		if part := free - given[c]; part < free/64 || part > free/4 {
			t.Errorf("client %d leaves %d of %d", i, part, free)
		}
	}
	newcomer := Client{Address: address(1000)}
	if !s.Fits(newcomer, 100) || s.Fits(newcomer, limit) {
		t.Error("the newcomer has no room, or all of it")
	}
	s.Add(newcomer, 2*limit)
	given[newcomer] = 2 * limit
	if s.Fits(newcomer, 1) || !s.Fits(newcomer, 0) || !s.Fits(newcomer, -1) {
		t.Error("what fits above the limit")
	}
	for c, n := range given {
		s.Add(c, -n)
	}
	if s.Used() != 0 || len(s.shares) != 0 || len(s.limit.parties) != 0 {
		t.Errorf("%d are left, of %d clients", s.Used(), len(s.shares))
	}
}

func TestSmallUsersHaveRoomAboveTheLimit(t *testing.T) {
	const limit = 1 << 20
	s := NewStorageLimit(limit)
	if s.Fits(Client{User: "eve"}, limit) {
		t.Error("one request takes all")
	}
	s.Add(Client{User: "eve"}, limit)
	for i := range 100 {
		if c := (Client{User: string(rune('A' + i))}); s.Fits(c, 1024) {
			s.Add(c, 1024)
		}
	}
	if got := s.Used() - limit; got != limit/smallUsersShare {
		t.Errorf("the other users got %d", got)
	}
}
