package glue

import "time"

// outagePause is how long Away reports an outage after the last request that has met it.
const outagePause = 5 * time.Second

type outage struct {
	err error
	at  time.Time
}

// Away returns the error of a recent request that Glue has not answered, or has refused for its
// load. Callers make no request until it returns nil, so a thousand tables do not each wait for
// their own timeout.
func (c *Client) Away() error {
	if last := c.outage.Load(); last != nil && time.Since(last.at) < outagePause {
		return last.err
	}
	return nil
}

// note keeps the error of a request if it shows an outage.
func (c *Client) note(err error) {
	if transient(err) {
		c.outage.Store(&outage{err, time.Now()})
	}
}
