package auditlog

import (
	"net/netip"
	"strings"
	"time"

	"tidewater/internal/clientnet"
)

// The topic has no limit on its size, since such a limit would let a flood push older events out.
// Instead, a broker limits the events of each window, and counts the rest:
//
//	refusal ▸ over refusalsPerClientMax? ──yes──▸ counted for its client
//	          a client beyond clientsMax? ─yes──▸ counted for all such clients
//	change  ▸ of an ACL or a role? ─yes─▸ always written
//	          over repeatsMax for this client, action and resource? ─yes─▸ counted for these three
//	          an everyday action, over everydayBytesMax for this client? ─yes─▸ counted for these two
//
// At the end of the window, each count becomes one event.
const (
	window = time.Minute
	// refusalsPerClientMax is how many refusals of one client get an event in a window. A client is a
	// principal, or the address of a stranger (see clientnet).
	refusalsPerClientMax = 10
	// clientsMax is how many clients have such a budget in a window. Strangers and users each have that
	// many, so strangers cannot hide the refusals of users.
	clientsMax = 20
	// repeatsMax is how often the same change gets an event in a window.
	repeatsMax = 60
	// everydayBytesMax is how many bytes of events one client gets for one everyday action in a window.
	// The resets of about 700 small groups fit.
	everydayBytesMax = 256 << 10
	// changesMax limits the memory for counting repetitions. Further changes all get an event.
	changesMax = 10_000
	// actionsMax is how many actions the count of a client's refusals names.
	actionsMax = 8
)

// actionSuppressed is the action of the event that counts refusals.
const actionSuppressed = "audit.suppressed"

// everyday reports whether each consumer or each user may take an action, as often as it likes. A
// limit for each resource does not bound these, since a consumer can commit to ever new groups.
func everyday(action string) bool {
	return action == "group.set-offsets" || strings.HasPrefix(action, "delegation-token.")
}

// limits decides which events of one window are written. The zero value is an empty window.
type limits struct {
	strangers, users refusals
	changes          map[change]*tally
	budgets          map[change]*tally // of everyday actions; the keys have no name of a resource
}

// client is a principal or, for strangers, a network.
type client struct {
	principal string
	network   netip.Prefix
}

type change struct {
	client
	action   string
	resource Resource
	outcome  Outcome
}

// refusals counts by client. others has the clients that found no room.
type refusals struct {
	clients map[client]*tally
	others  tally
}

// tally counts the events of one kind.
type tally struct {
	written, suppressed int            // events; but for a budget, written is in bytes
	actor               Actor          // of the last suppressed event
	denied              bool           // some suppressed event was Denied
	actions             map[string]int // of suppressed events, at most actionsMax
}

// admit reports whether an event is written. If not, it counts the event. everydayBytes is the
// size of an event with an everyday action, and 0 for others.
func (l *limits) admit(e *Event, everydayBytes int) bool {
	who, pool := client{principal: e.Principal}, &l.users
	if e.Principal == anonymous {
		who, pool = client{network: clientnet.Of(e.Address)}, &l.strangers
	}
	if e.refused() {
		if t := tallyOf(&pool.clients, who, clientsMax); t != nil {
			return t.admit(e, 1, refusalsPerClientMax)
		}
		return pool.others.admit(e, 1, 0)
	}
	// Only the details say which right was granted, and a count has none. Only administrators can
	// make these changes.
	if strings.HasPrefix(e.Action, "acl.") || strings.HasPrefix(e.Action, "role.") {
		return true
	}
	// A client that has spent its budget adds no tally, so its counts are bounded, too.
	var budget *tally
	if everydayBytes > 0 {
		budget = tallyOf(&l.budgets, change{who, e.Action, Resource{Type: e.Resource.Type}, e.Outcome}, changesMax)
	}
	if budget == nil || budget.written < everydayBytesMax {
		if t := tallyOf(&l.changes, change{who, e.Action, e.Resource, e.Outcome}, changesMax); t != nil && !t.admit(e, 1, repeatsMax) {
			return false
		}
	}
	return budget == nil || budget.admit(e, everydayBytes, everydayBytesMax)
}

// tallyOf finds or adds the tally of a key. It returns nil if there is no room.
func tallyOf[K comparable](m *map[K]*tally, key K, most int) *tally {
	if *m == nil {
		*m = map[K]*tally{}
	}
	if (*m)[key] == nil && len(*m) < most {
		(*m)[key] = &tally{}
	}
	return (*m)[key]
}

// admit adds the cost of an event, or counts the event if the tally has reached its limit.
func (t *tally) admit(e *Event, cost, most int) bool {
	if t.written < most {
		t.written += cost
		return true
	}
	if t.actions == nil {
		t.actions = map[string]int{}
	}
	t.suppressed++
	t.actor, t.denied = e.Actor, t.denied || e.Outcome == Denied
	if t.actions[e.Action] > 0 || len(t.actions) < actionsMax {
		t.actions[e.Action]++
	}
	return false
}

// counts returns an event for each count of the window.
func (l *limits) counts() (events []Event) {
	for _, tallies := range []map[change]*tally{l.changes, l.budgets} {
		for c, t := range tallies {
			if t.suppressed > 0 {
				events = append(events, Event{Actor: t.actor, Action: c.action, Resource: c.resource, Outcome: c.outcome, Count: t.suppressed})
			}
		}
	}
	add := func(t *tally, details Details) {
		if t.suppressed == 0 {
			return
		}
		details["actions"] = t.actions
		e := Event{Actor: t.actor, Action: actionSuppressed, Resource: Resource{Type: "cluster"}, Details: details, Outcome: Failed, Count: t.suppressed}
		if t.denied {
			e.Outcome = Denied
		}
		events = append(events, e)
	}
	for _, pool := range []*refusals{&l.users, &l.strangers} {
		for _, t := range pool.clients {
			add(t, Details{})
		}
		add(&pool.others, Details{"several_clients": true})
	}
	return events
}
