package txn

import (
	"sync"

	"tidewater/internal/limit/fair"
)

const (
	// markersMax limits a client's markers in flight. Each takes up to 4 KiB. The last transaction can
	// pass the limit.
	markersMax = 8192
	// markingMax limits their transactions to half of the calls that another broker serves at once.
	markingMax = 128
)

// markerQueues limits the markers in flight for each client. Tens of thousands of its transactions
// can time out at once. Ids that were loaded from the log count as one client. It is safe for
// concurrent use.
type markerQueues struct {
	mu      sync.Mutex
	clients map[fair.Client]*markerQueue
}

type markerQueue struct {
	waiting  []markerJob
	inFlight int  // the sum of weights
	starting bool // a goroutine is in the loop of start
}

type markerJob struct {
	weight int
	send   func(release func())
}

// run calls send when the client's earlier markers leave room, and does not wait for that. send
// must not block. It calls release once, on any goroutine.
func (s *markerQueues) run(from fair.Client, markers int, send func(release func())) {
	if from.User != "" {
		from = fair.Client{User: from.User}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.clients[from]
	if q == nil {
		q = &markerQueue{}
		s.clients[from] = q
	}
	q.waiting = append(q.waiting, markerJob{max(markers, markersMax/markingMax), send})
	s.start(from, q)
}

// start starts the jobs that have room. The caller holds mu, which start releases during each send.
func (s *markerQueues) start(from fair.Client, q *markerQueue) {
	if q.starting { // jobs that end at once must not nest
		return
	}
	q.starting = true
	for len(q.waiting) > 0 && q.inFlight < markersMax {
		job := q.waiting[0]
		q.waiting[0] = markerJob{}
		q.waiting = q.waiting[1:]
		q.inFlight += job.weight
		s.mu.Unlock()
		job.send(func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			q.inFlight -= job.weight
			s.start(from, q)
		})
		s.mu.Lock()
	}
	q.starting = false
	if q.inFlight == 0 {
		delete(s.clients, from)
	}
}
