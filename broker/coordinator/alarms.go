package coordinator

import (
	"container/heap"
	"iter"
	"time"
)

// Alarm is when its item has to be checked next. The item embeds it. The zero value is never.
type Alarm struct {
	at    time.Time
	seq   uint64 // orders the alarms of one moment
	index int    // in the heap, while at is set
}

func (a *Alarm) alarm() *Alarm { return a }

// Alarms has items looked at when they are due, those of one moment in the order
// in which they were set. The zero value is ready.
type Alarms[T interface{ alarm() *Alarm }] struct {
	all entries[T]
	seq uint64
}

// Set schedules a check of item at the given time or earlier. An earlier alarm stays in
// place: a check that comes too early finds nothing due, and sets the next alarm.
func (s *Alarms[T]) Set(item T, at time.Time) {
	a := item.alarm()
	if !a.at.IsZero() && !at.Before(a.at) {
		return
	}
	s.Cancel(item)
	s.seq++
	a.at, a.seq = at, s.seq
	heap.Push(&s.all, item)
}

// Cancel removes the alarm of item, if it has one. An item that is removed would otherwise stay in
// memory until its alarm is due.
func (s *Alarms[T]) Cancel(item T) {
	if a := item.alarm(); a.index < len(s.all) && s.all[a.index].alarm() == a {
		heap.Remove(&s.all, a.index)
		*a = Alarm{}
	}
}

// dueTimeMax is about how long requests wait for the alarms of one core. A client can set thousands
// of them for the same moment, and so does each load.
const dueTimeMax = 10 * time.Millisecond

// Due yields the items that are due at now, and removes their alarms. It ends early when clock has
// advanced by dueTimeMax. Next is then not after now.
func (s *Alarms[T]) Due(now time.Time, clock func() time.Time) iter.Seq[T] {
	return func(yield func(T) bool) {
		began := clock()
		for len(s.all) > 0 && !s.Next().After(now) {
			item := s.all[0]
			s.Cancel(item)
			if !yield(item) || clock().Sub(began) >= dueTimeMax {
				return
			}
		}
	}
}

// Next is when to call Due again; the zero time is never.
func (s *Alarms[T]) Next() time.Time {
	if len(s.all) == 0 {
		return time.Time{}
	}
	return s.all[0].alarm().at
}

// entries is a heap with one entry for each item that has an alarm.
type entries[T interface{ alarm() *Alarm }] []T

func (s entries[T]) Len() int { return len(s) }

func (s entries[T]) Less(i, j int) bool {
	a, b := s[i].alarm(), s[j].alarm()
	return a.at.Before(b.at) || a.at.Equal(b.at) && a.seq < b.seq
}

func (s entries[T]) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].alarm().index, s[j].alarm().index = i, j
}

func (s *entries[T]) Push(x any) {
	item := x.(T)
	item.alarm().index = len(*s)
	*s = append(*s, item)
}

func (s *entries[T]) Pop() any {
	n := len(*s) - 1
	last := (*s)[n]
	clear((*s)[n:])
	*s = (*s)[:n]
	return last
}
