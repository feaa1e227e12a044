package share

import (
	"errors"
	"math"
	"slices"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
)

// Member is a member of a share group.
type Member struct{ Group, ID string }

// Owner is the owner of a session.
type Owner struct {
	Conn   any         // the session ends with this connection
	Client string      // the client; the sessions of one client are counted together
	Payer  fair.Client // the same client, for the limit on memory
}

// session is what a member reads from this broker. It ends with the connection that opened it, or
// earlier if another session needs its place (session_limit.go).
type session struct {
	epoch int32 // of the next request
	owner Owner
	parts []record.PartitionID
	heard time.Time     // time of the last request
	keep  time.Duration // how long it may be silent before it is idle
}

// Special values of the session epoch.
const (
	Opening int32 = 0
	Closing int32 = -1
)

var (
	ErrNoSession    = errors.New("the share session was not found: open another with epoch 0")
	ErrSessionEpoch = errors.New("the share session has another epoch")
	// ErrSessions: there are too many sessions, and none may be replaced. Retriable.
	ErrSessions = errors.New("the limit of share sessions has been reached")
)

// Enter begins a request of a member. It opens a session, continues one, or is the last request of
// one, which Leave ends. A session has the partitions that were added and not removed. They take
// turns in being the first.
func (s *Shares) Enter(m Member, epoch int32, owner Owner, add, remove []record.PartitionID) (parts []record.PartitionID, err error) {
	keep := time.Duration(0)
	if epoch == Opening {
		keep = max(idleAfter, s.Lock(m.Group))
	}
	for {
		parts, err = s.enter(m, epoch, owner, keep, add, remove)
		if !errors.Is(err, ErrSessions) {
			return parts, err
		}
		other, ok := s.dispensable(m, owner.Client, len(add))
		if !ok {
			return nil, err
		}
		s.Leave(other)
	}
}

func (s *Shares) enter(m Member, epoch int32, owner Owner, keep time.Duration, add, remove []record.PartitionID) (parts []record.PartitionID, err error) {
	s.sessionsMu.Lock()
	defer s.sessionsMu.Unlock()
	e := s.sessions[m]
	switch {
	case epoch == Opening && e == nil && len(s.sessions) >= s.cfg.SessionsMax, s.parts+len(add) > s.cfg.PartsMax:
		return nil, ErrSessions
	case epoch == Opening:
		// The member keeps the records that it has acquired: perhaps it only lost an answer.
		if e == nil {
			s.mu.Lock()
			if s.groups[m.Group]++; s.groups[m.Group] == 1 {
				s.payers[m.Group] = owner.Payer
			}
			s.mu.Unlock()
		} else {
			s.parts -= len(e.parts)
		}
		e = &session{owner: owner, keep: keep}
		s.sessions[m] = e
	case e == nil:
		return nil, ErrNoSession
	case epoch == Closing:
		return nil, nil
	case epoch != e.epoch:
		return nil, ErrSessionEpoch
	}
	e.epoch, e.heard = nextEpoch(e.epoch), s.cfg.Now()
	s.parts -= len(e.parts)
	e.change(add, remove)
	s.parts += len(e.parts)
	return e.turn(), nil
}

// turnPartsMax limits the partitions that one request reads. The request has a copy of their list,
// however small it is itself.
const turnPartsMax = 5000

// Partitions returns the result of the member's last Enter again, or nil if the session has ended.
// So a request need not keep that list while it waits for memory.
func (s *Shares) Partitions(m Member) []record.PartitionID {
	s.sessionsMu.Lock()
	defer s.sessionsMu.Unlock()
	if e := s.sessions[m]; e != nil {
		return e.turn()
	}
	return nil
}

// HasSession reports whether a member has a session.
func (s *Shares) HasSession(m Member) bool {
	s.sessionsMu.Lock()
	defer s.sessionsMu.Unlock()
	return s.sessions[m] != nil
}

// turn returns the partitions for the request of the present epoch.
func (e *session) turn() []record.PartitionID {
	if len(e.parts) == 0 {
		return nil
	}
	pages := (len(e.parts) + turnPartsMax - 1) / turnPartsMax
	page := e.parts[int(e.epoch)%pages*turnPartsMax:]
	page = page[:min(len(page), turnPartsMax)]
	first := int(e.epoch) / pages % len(page)
	return slices.Concat(page[first:], page[:first])
}

func (e *session) change(add, remove []record.PartitionID) {
	if len(add)+len(remove) == 0 {
		return
	}
	have := make(map[record.PartitionID]bool, len(e.parts)+len(add))
	for _, p := range e.parts {
		have[p] = true
	}
	for _, p := range add {
		if !have[p] {
			have[p] = true
			e.parts = append(e.parts, p)
		}
	}
	for _, p := range remove {
		have[p] = false
	}
	e.parts = shrink.Slice(slices.DeleteFunc(e.parts, func(p record.PartitionID) bool { return !have[p] }))
}

func nextEpoch(e int32) int32 {
	if e == math.MaxInt32 {
		return 1
	}
	return e + 1
}

// Leave ends a member's session, and releases its records.
func (s *Shares) Leave(m Member) { s.leave(func(other Member, _ *session) bool { return m == other }) }

// LeaveAll ends the sessions of a connection.
func (s *Shares) LeaveAll(conn any) {
	s.leave(func(_ Member, e *session) bool { return e.owner.Conn == conn })
}

func (s *Shares) leave(goes func(Member, *session) bool) {
	gone := map[string][]string{} // members by group
	s.sessionsMu.Lock()
	for m, e := range s.sessions { // a set
		if goes(m, e) {
			delete(s.sessions, m)
			s.parts -= len(e.parts)
			gone[m.Group] = append(gone[m.Group], m.ID)
		}
	}
	s.sessionsMu.Unlock()
	if len(gone) == 0 {
		return
	}
	withLetters := map[*Partition]bool{}
	for _, p := range s.all() {
		for _, member := range gone[p.key.Group] {
			p.change(func(w *window) (bool, error) { return w.leave(member), nil }) // a lost share-partition has nothing to release
		}
		if len(gone[p.key.Group]) > 0 && p.needsLetters() {
			withLetters[p] = true
		}
	}
	for _, p := range s.forgetMembers(gone, withLetters) {
		p.close()
	}
}

// forgetMembers counts the members that are gone, by group. It removes and returns the
// share-partitions of groups without members, except those with dead letters.
func (s *Shares) forgetMembers(gone map[string][]string, withLetters map[*Partition]bool) (unused []*Partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for group, members := range gone {
		if s.groups[group] -= len(members); s.groups[group] > 0 {
			continue
		}
		// No member of the group reads here any more. The next one has to ask the coordinator again,
		// because the offsets of a group without members can be set by hand.
		delete(s.groups, group)
		delete(s.payers, group)
	}
	for k, p := range s.byKey {
		if len(gone[k.Group]) == 0 || s.groups[k.Group] > 0 {
			continue
		}
		if p.left = true; !withLetters[p] {
			delete(s.byKey, k)
			unused = append(unused, p)
		}
	}
	return unused
}
