package access

import (
	"context"
	"time"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

// delegationWait is how long a login waits for a token that is not known here.
const delegationWait = 500 * time.Millisecond

// FindDelegation returns a delegation token that is valid, nil if there is none. It may have been
// created on another broker a moment ago, and clients do not try again after a refusal: so wait
// waits for a view that has the token.
func FindDelegation(id string, wait func(context.Context, func(*cluster.View) bool) (*cluster.View, error)) *auth.Delegation {
	ctx, cancel := context.WithTimeout(context.Background(), delegationWait)
	defer cancel()
	v, err := wait(ctx, func(v *cluster.View) bool { return v.Delegation(id) != nil })
	if err != nil {
		return nil
	}
	if t := v.Delegation(id); t.Holds(time.Now()) {
		return t
	}
	return nil
}
