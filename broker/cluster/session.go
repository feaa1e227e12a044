package cluster

// sessionWindow is how many of a broker's newest requests are remembered. A broker has fewer
// current requests, and an older one counts as applied.
const sessionWindow = 1024

// session has the applied requests of one broker since one start.
type session struct {
	Number uint64 `cbor:"1,keyasint,omitempty"`
	Top    uint64 `cbor:"2,keyasint,omitempty"` // the highest Seq applied
	// Done has a bit for each of the sessionWindow numbers up to Top: bit Seq mod sessionWindow is set
	// if the request was applied.
	Done [sessionWindow / 64]uint64 `cbor:"3,keyasint"`
}

func (s *session) has(seq uint64) bool {
	if seq+sessionWindow <= s.Top {
		return true
	}
	return seq <= s.Top && s.Done[seq%sessionWindow/64]&(1<<(seq%64)) != 0
}

func (s *session) add(seq uint64) {
	if seq >= s.Top+sessionWindow {
		s.Done = [sessionWindow / 64]uint64{}
	} else {
		for n := s.Top + 1; n < seq; n++ {
			s.Done[n%sessionWindow/64] &^= 1 << (n % 64)
		}
	}
	s.Done[seq%sessionWindow/64] |= 1 << (seq % 64)
	s.Top = max(s.Top, seq)
}

// once reports whether a request was not applied yet, and records it as applied. A broker that was
// restarted has no requests from before.
func (s *state) once(id RequestID) bool {
	old := s.v.sessions[id.Node]
	switch {
	case id.Seq == 0:
		return true
	case old == nil || old.Number < id.Session:
		old = &session{Number: id.Session}
	case old.Number > id.Session || old.has(id.Seq):
		return false
	}
	now := *old
	now.add(id.Seq)
	sessionTable.put(s, id.Node, &now)
	return true
}

var sessionTable = table[int32, *session]{
	tableInfo: tableInfo{letter: 's', title: "requests of brokers"},
	rows:      func(v *View) *map[int32]*session { return &v.sessions },
	key:       nodeKeys,
	codec:     asPair[int32, *session](),
}
