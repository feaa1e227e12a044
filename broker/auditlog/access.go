package auditlog

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/singleflight"
)

// Engines get keys with each load of a table, and a signature for each request to the store. So
// only the first access of its kind in accessEvery has an event. That event counts like a change:
// it is charged to its client's budget, and is recorded before the client gets the access.

const (
	actionAccess = "table.access"
	accessEvery  = time.Hour
	// accessesMax limits the accesses that are remembered, at about 200 bytes each. One that is
	// forgotten gets another event.
	accessesMax = 20_000
)

// Access is access to the files of a table in the bucket.
type Access struct {
	// Actor has an empty principal for a client without a login.
	Actor
	Table, Folder string
	// Method is how the client gets it: vended-credentials or remote-signing.
	Method string
	Write  bool
	// Operator is that of Change.
	Operator bool
}

// accesses has the time of the last event of each access.
type accesses struct {
	last      *lru.Cache[[sha256.Size]byte, time.Time]
	recording singleflight.Group
}

func newAccesses() *accesses {
	last, _ := lru.New[[sha256.Size]byte, time.Time](accessesMax) // it fails only for a size below 1
	return &accesses{last: last}
}

func (a Access) event() Event {
	a.Principal = cmp.Or(a.Principal, anonymous)
	return Event{Actor: a.Actor, Action: actionAccess, Resource: Resource{"table", a.Table}, Details: Details{"method": a.Method}, Outcome: Success}
}

// RecordAccess records an access, unless it has a recent event. After an error, the client must not
// get the access: it has spent its budget.
func (l *Log) RecordAccess(ctx context.Context, a Access) error {
	if l == nil {
		return nil
	}
	// The address is left out: one engine may have hundreds of workers.
	key := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %t", a.Principal, a.Table, a.Folder, a.Method, a.Write))
	_, err, _ := l.accesses.recording.Do(string(key[:]), func() (any, error) {
		now := l.cfg.Now()
		if last, ok := l.accesses.last.Get(key); ok && now.Sub(last) < accessEvery {
			return nil, nil
		}
		e := a.event()
		e.Details["folder"], e.Details["write"] = cut(a.Folder, 4*textBytesMax), a.Write
		// Other requests wait for this one, so it does not end with its client.
		done, refusal := l.Admit(context.WithoutCancel(ctx), Change{Actor: e.Actor, Operator: a.Operator, Patience: httpPatience})
		if refusal != nil {
			return nil, refusal
		}
		defer done()
		l.Record(e)
		l.accesses.last.Add(key, now)
		return nil, nil
	})
	return err
}

// AccessDenied records a refused access, within the limits for refusals.
func (l *Log) AccessDenied(a Access) {
	e := a.event()
	e.Outcome, e.Error = Denied, http.StatusText(http.StatusForbidden)
	l.Record(e)
}
