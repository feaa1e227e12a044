package auditlog

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

// A flood of logins and refused reads has few events, and hides no refused change.
func TestLoginsAndRefusedRequestsAreLimited(t *testing.T) {
	for access, want := range map[bool]int{false: 1, true: 2*(refusalsPerClientMax+1) + 1 + 1} {
		var events []string
		l := New(Config{Access: access, Now: time.Now, Fallback: func(event string) { events = append(events, event) }})
		for i := range byte(200) {
			ada := Actor{Principal: "User:ada", Address: netip.AddrFrom4([4]byte{10, 0, 0, i})}
			l.LoggedIn(ada)
			l.LoggedIn(Actor{Principal: "User:bob"})
			l.Refused(ada, "Fetch", "no right")
		}
		l.Record(Event{Actor: Actor{Principal: "User:ada"}, Action: "topic.delete", Outcome: Denied})
		if l.Flush(); len(events) != want || !strings.Contains(strings.Join(events, ""), `"action":"topic.delete"`) {
			t.Errorf("with Access %t, want %d events, got %q", access, want, events)
		}
	}
}

func TestRefusedRequestIsFoundByItsTopic(t *testing.T) {
	e := Event{Action: actionRefuse, Resource: Resource{"request", "Fetch"}, Error: `User:ada may not Read topic "orders"`}
	if !(&Filter{Resource: "orders"}).Matches(&e) || (&Filter{Resource: "payments"}).Matches(&e) {
		t.Error("the filter misses the topic, or finds another one")
	}
}
