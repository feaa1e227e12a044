package loglimit

import "time"

// repeatedEvery is how often an error that persists is logged again. A full disk fails every step
// of every partition.
const repeatedEvery = 30 * time.Second

// RepeatFilter decides which results of a step that is retried for ever are worth a line in the
// log. The zero value is ready for use. It has one caller.
type RepeatFilter struct {
	err    string // of the last step, "" if it succeeded
	logged time.Time
}

// Worth reports whether to log the result of a step at the time now: an error that is new, differs
// from the last one, or has lasted for another repeatedEvery, and the first success after an error.
func (r *RepeatFilter) Worth(err error, now time.Time) bool {
	if err == nil {
		recovered := r.err != ""
		r.err = ""
		return recovered
	}
	if err.Error() == r.err && now.Sub(r.logged) < repeatedEvery {
		return false
	}
	r.err, r.logged = err.Error(), now
	return true
}
