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
	if s.Used() != 0 || len(s.shares) != 0 || len(s.limit.accounts) != 0 {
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
	s.Add(Client{User: "modest"}, limit/modestUserShare)
	s.Add(Client{User: "also modest"}, limit/modestUserShare)
	before := s.Used()
	for i := range 100 {
		if c := (Client{User: string(rune('A' + i))}); s.Fits(c, 1024) {
			s.Add(c, 1024)
		}
	}
	if got := s.Used() - before; got != limit/smallUsersShare {
		t.Errorf("the other users got %d", got)
	}
}

func TestExhaustedMemoryStopsOnlyLargeClients(t *testing.T) {
	const limit, small = 1 << 20, 1 << 20 / smallUserShare
	for _, c := range []Client{{User: "eve"}, {Address: address(1)}, {User: "root", Admin: true}} {
		exhausted := true
		stored := NewStorageLimit(limit)
		stored.Exhausted = func() bool { return exhausted }
		var share Share
		New(Config{Max: limit, Exhausted: stored.Exhausted, ExhaustedMax: small}).Join(&share, c)
		if !stored.Admits(c, small) || !share.TryTake(small) {
			t.Errorf("%v is refused while it is small", c)
		}
		stored.Add(c, small)
		if stored.Admits(c, 1) != c.Admin || share.TryTake(1) != c.Admin || !stored.Fits(c, 1) {
			t.Errorf("%v gets a wrong answer when it is large", c)
		}
		if exhausted = false; !stored.Admits(c, 1) || !share.TryTake(1) {
			t.Errorf("%v is refused although memory is free", c)
		}
	}
}

func TestBytesOfNoUserStopOnlyLargeUsers(t *testing.T) {
	const limit = 1 << 20
	s, eve, bob := NewStorageLimit(limit), Client{User: "eve"}, Client{User: "bob"}
	s.Add(eve, limit/2)
	s.Add(Client{}, limit)
	if s.Fits(eve, 1) || !s.Fits(bob, limit/modestUserShare) || s.Fits(bob, limit/modestUserShare+1) {
		t.Error("the modest user has no room, or a large one has")
	}
}

func TestFailoverLeavesRoomForModestUsers(t *testing.T) {
	const limit, modest = 1 << 20, 1 << 20 / modestUserShare
	for _, loaded := range []Client{{User: "eve"}, {Address: address(1)}} {
		s := NewStorageLimit(limit)
		s.Add(loaded, 2*limit)
		for _, user := range []string{"a", "b", "c"} {
			if c := (Client{User: user}); s.Fits(c, modest) {
				s.Add(c, modest)
			}
		}
		if got := s.Used() - 2*limit; got != limit/modestUsersShare {
			t.Errorf("next to %v, the modest users got %d", loaded, got)
		}
	}
}
