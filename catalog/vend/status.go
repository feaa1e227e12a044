package vend

import (
	"errors"
	"sync/atomic"
	"time"

	"tidewater/catalog"
)

// reportedFor is how long a Status has a failure or a flaw after it last affected an engine.
const reportedFor = 10 * time.Minute

// Status says how Sessions or a Signer have worked.
type Status struct {
	// Granted counts new sessions, or signatures. Refused counts the requests that a rule or a limit
	// forbids, and Failed those that failed because of STS or the store.
	Granted, Refused, Failed int64
	// Failure is the error of the last call, if that failed recently. It is for operators.
	Failure error
	// Flaw says why writers were refused recently, or is "". It continues the words "the store".
	Flaw string
}

// outcomes counts for a Status. It is safe for concurrent use.
type outcomes struct {
	granted, refused, failed atomic.Int64
	last                     atomic.Pointer[failure]
}

type failure struct {
	at  time.Time
	err error
}

// count counts the outcome of a call.
func (o *outcomes) count(now time.Time, err error) {
	switch {
	case err == nil:
		o.granted.Add(1)
		o.last.Store(nil)
	case errors.Is(err, catalog.ErrUnavailable):
		o.failed.Add(1)
		o.last.Store(&failure{now, err})
	default:
		o.refused.Add(1)
	}
}

func (o *outcomes) status(p *probe) Status {
	s := Status{Granted: o.granted.Load(), Refused: o.refused.Load(), Failed: o.failed.Load(), Flaw: p.recentFlaw()}
	if last := o.last.Load(); last != nil && p.now().Sub(last.at) < reportedFor {
		s.Failure = last.err
	}
	return s
}
