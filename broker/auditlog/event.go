package auditlog

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"tidewater/internal/phrase"
)

// version is that of the events that this build writes.
const version = 1

// Interface is the way by which a request reached the broker.
type Interface string

// The interfaces.
const (
	Kafka          Interface = "kafka"
	Console        Interface = "console"
	Admin          Interface = "admin"
	Catalog        Interface = "catalog"
	SchemaRegistry Interface = "schema-registry"
	Proxy          Interface = "proxy"
	// Transform is the broker itself, which acts for a transform with the rights of a user.
	Transform Interface = "transform"
)

// Interfaces lists all interfaces.
func Interfaces() []Interface {
	return []Interface{Kafka, Console, Admin, Catalog, SchemaRegistry, Proxy, Transform}
}

// Outcome is what became of a request.
type Outcome string

// The outcomes.
const (
	// Success: the change was made, at least in a part of the resource.
	Success Outcome = "success"
	// Denied: the client lacked a valid login or a right.
	Denied Outcome = "denied"
	// Failed: the broker refused the change for another reason.
	Failed Outcome = "failed"
	// Unknown: the change may have been made. For example, the request timed out.
	Unknown Outcome = "unknown"
)

// Outcomes lists all outcomes.
func Outcomes() []Outcome { return []Outcome{Success, Denied, Failed, Unknown} }

// anonymous is the principal of clients without a login.
const anonymous = "User:ANONYMOUS"

// Actor is who sent a request.
type Actor struct {
	// Principal is as in ACLs, or "admin token".
	Principal string     `json:"principal"`
	Address   netip.Addr `json:"address,omitzero"`
	Interface Interface  `json:"interface"`
	// ClientID is the name that a Kafka client has chosen for itself.
	ClientID string `json:"client_id,omitempty"`
}

// Resource is what a request changes. Name is empty if the type says all.
type Resource struct {
	Type string `json:"type"`
	Name string `json:"name,omitempty"`
}

// String returns type and name.
func (r Resource) String() string { return strings.TrimSpace(r.Type + " " + r.Name) }

// Details are the facts of a change that depend on its action. The values must be encodable as
// JSON, and must not be secret.
type Details map[string]any

// Event is one change, one refused change, or one failed login. Log sets Version, ID, Time and
// Broker.
type Event struct {
	Version int `json:"version"`
	// ID is random. An event that was written twice has the same ID both times.
	ID     string    `json:"id"`
	Time   time.Time `json:"time"`
	Broker int32     `json:"broker"`
	Actor
	Action   string   `json:"action"`
	Resource Resource `json:"resource"`
	Details  Details  `json:"details,omitempty"`
	Outcome  Outcome  `json:"outcome"`
	Error    string   `json:"error,omitempty"`
	// Count is the number of refusals that this event stands for, if they got no events of their own.
	Count int `json:"count,omitempty"`

	// unadmitted is set if the request has ended before it could change anything.
	unadmitted bool
}

// The limits of an event, in bytes.
const (
	// textBytesMax limits a name, an error or a property's value. A topic's name fits.
	textBytesMax = 256
	// detailsBytesMax limits the details in one event of a change. The offsets of 2,000 partitions fit.
	detailsBytesMax = 32 << 10
	// refusedDetailsBytesMax is lower, because everybody can cause a refusal.
	refusedDetailsBytesMax = 512
)

// refused reports whether the request has certainly changed nothing. Only such events may be
// counted or shortened.
func (e *Event) refused() bool {
	return e.Outcome == Denied || e.Outcome == Failed || e.Outcome == Unknown && e.unadmitted
}

// cutTexts shortens the fields that a client can choose.
func (e *Event) cutTexts() {
	for _, text := range []*string{&e.Principal, &e.ClientID, &e.Action, &e.Resource.Name, &e.Error} {
		*text = cut(*text, textBytesMax)
	}
}

// cutDetails replaces the details of a refusal by the start of their text, if they are too long.
func (e *Event) cutDetails() {
	if details := marshal(e.Details); len(details) > refusedDetailsBytesMax {
		e.Details = Details{"truncated": cut(string(details), refusedDetailsBytesMax)}
	}
}

// split yields the event of a change. If its details are too long, it yields several events, each
// with a part of their text. So a client cannot hide a detail behind many others.
func (e Event) split() iter.Seq[Event] {
	return func(yield func(Event) bool) {
		text := marshal(e.Details)
		if len(text) <= detailsBytesMax {
			yield(e)
			return
		}
		whole := rand.Text()
		for part := 1; len(text) > 0; part++ {
			n := min(len(text), detailsBytesMax)
			for n < len(text) && !utf8.RuneStart(text[n]) {
				n--
			}
			e.Details = Details{"part_of": whole, "part": part, "last": n == len(text), "text": printable(string(text[:n]))}
			if text = text[n:]; !yield(e) {
				return
			}
		}
	}
}

// marshal returns a value as one line of JSON.
func marshal(v any) []byte {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(v) // details have no value that fails
	return bytes.TrimSpace(b.Bytes())
}

// Decode reads the value of a record of the topic. It ignores fields that later versions add, and
// keeps the digits of large numbers.
func Decode(value []byte) (Event, error) {
	var e Event
	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.UseNumber()
	err := decoder.Decode(&e)
	return e, err
}

// Summary returns the count, the details and the error of a decoded event for people: on one line,
// and without control characters.
func (e *Event) Summary() string {
	var parts []string
	if e.Count > 0 {
		parts = append(parts, fmt.Sprintf("%d more in one minute;", e.Count))
	}
	if len(e.Details) > 0 {
		parts = append(parts, pairs(e.Details))
	}
	return printable(strings.TrimSpace(strings.Join(append(parts, e.Error), " ")))
}

// pairs returns a JSON object as name=value, with inner objects in parentheses.
func pairs(object map[string]any) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(object)) {
		text := string(marshal(object[name]))
		switch v := object[name].(type) {
		case map[string]any:
			text = "(" + pairs(v) + ")"
		case string:
			if v != "" && !strings.ContainsAny(v, ` "()`) {
				text = v
			}
		}
		parts = append(parts, name+"="+text)
	}
	return strings.Join(parts, " ")
}

// cut returns a printable copy of a text that has at most bytesMax bytes, and a mark if it was
// longer.
func cut(text string, bytesMax int) string {
	text = phrase.Shorten(text, bytesMax)
	return strings.Clone(printable(text))
}

// printable replaces what is not valid UTF-8, and the characters with which a client could forge a
// line or control a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) || r == unicode.ReplacementChar {
			return '?'
		}
		return r
	}, text)
}

// Filter selects events. An empty field selects all.
type Filter struct {
	// Principal may omit "User:".
	Principal string
	// Action is a whole action, or its part before the dot.
	Action string
	// Resource is a part of the resource's type and name.
	Resource  string
	Interface Interface
	Outcome   Outcome
}

// Matches reports whether the filter selects an event.
func (f *Filter) Matches(e *Event) bool {
	return (f.Principal == "" || e.Principal == f.Principal || e.Principal == "User:"+f.Principal) &&
		(f.Action == "" || e.Action == f.Action || strings.HasPrefix(e.Action, f.Action+".")) &&
		// The resource of a refused request is its API. Only the error names the topic or group.
		(strings.Contains(e.Resource.String(), f.Resource) || e.Action == actionRefuse && strings.Contains(e.Error, f.Resource)) &&
		(f.Interface == "" || e.Interface == f.Interface) &&
		(f.Outcome == "" || e.Outcome == f.Outcome)
}
