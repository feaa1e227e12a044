package auditlog

import (
	"net/netip"
	"time"

	"tidewater/internal/clientnet"
)

// Everybody who reaches a port can cause refusals, and the topic has no limit on its size. So a
// broker limits the refusals of each window, and counts the rest:
//
//	refusal ▸ over refusalsPerClientMax? ──yes──▸ counted for its client
//	          a client beyond clientsMax? ─yes──▸ counted for all such clients
//
// At the end of the window, each count becomes one event. Changes are never counted: see budget.go.
const (
	window = time.Minute
	// refusalsPerClientMax is how many refusals of one client get an event in a window.
	refusalsPerClientMax = 10
	// clientsMax is how many clients have such a limit in a window. Strangers and users each have that
	// many, so strangers cannot hide the refusals of users.
	clientsMax = 20
	// loginClientsMax is clientsMax for logins. All users log in at once when a broker starts.
	loginClientsMax = 500
	// actionsMax is how many actions the count of a client's refusals names.
	actionsMax = 8
)

// actionSuppressed is the action of the event that counts refusals.
const actionSuppressed = "audit.suppressed"

// client is a principal or, for strangers, a network.
type client struct {
	principal string
	network   netip.Prefix
}

func clientOf(a Actor) client {
	if a.Principal == anonymous {
		return client{principal: anonymous, network: clientnet.Of(a.Address)}
	}
	return client{principal: a.Principal}
}

// limits decides which refusals of one window are written. The zero value is an empty window.
type limits struct{ strangers, users, requests, logins refusals }

// refusals counts by client. others has the clients that found no room.
type refusals struct {
	clients map[client]*tally
	others  tally
}

// tally counts the refusals of one client, or of several.
type tally struct {
	written, suppressed int
	actor               Actor          // of the last suppressed event
	outcome             Outcome        // Denied if some suppressed event was, Success for logins, else empty
	actions             map[string]int // of suppressed events, at most actionsMax
}

// admit reports whether a refusal is written. If not, it counts the refusal.
func (l *limits) admit(e *Event) bool {
	who, pool, most := clientOf(e.Actor), &l.users, clientsMax
	switch {
	case e.Principal == anonymous:
		pool = &l.strangers
	case e.Action == actionRefuse:
		pool = &l.requests
	case e.Outcome == Success:
		pool, most = &l.logins, loginClientsMax
	}
	if pool.clients == nil {
		pool.clients = map[client]*tally{}
	}
	if pool.clients[who] == nil && len(pool.clients) < most {
		pool.clients[who] = &tally{}
	}
	if t := pool.clients[who]; t != nil {
		return t.admit(e, refusalsPerClientMax)
	}
	return pool.others.admit(e, 0)
}

// admit reports whether the tally is below its limit. If not, it counts the event.
func (t *tally) admit(e *Event, most int) bool {
	if t.written < most {
		t.written++
		return true
	}
	if t.actions == nil {
		t.actions = map[string]int{}
	}
	t.suppressed++
	if t.actor = e.Actor; e.Outcome == Denied || e.Outcome == Success {
		t.outcome = e.Outcome
	}
	if t.actions[e.Action] > 0 || len(t.actions) < actionsMax {
		t.actions[e.Action]++
	}
	return false
}

// counts returns an event for each count of the window.
func (l *limits) counts() (events []Event) {
	add := func(t *tally, details Details) {
		if t.suppressed == 0 {
			return
		}
		details["actions"] = t.actions
		e := Event{Actor: t.actor, Action: actionSuppressed, Resource: Resource{Type: "cluster"}, Details: details, Outcome: Failed, Count: t.suppressed}
		if t.outcome != "" {
			e.Outcome = t.outcome
		}
		events = append(events, e)
	}
	for _, pool := range []*refusals{&l.users, &l.strangers, &l.requests, &l.logins} {
		for _, t := range pool.clients {
			add(t, Details{})
		}
		add(&pool.others, Details{"several_clients": true})
	}
	return events
}
