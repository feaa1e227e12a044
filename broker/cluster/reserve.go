package cluster

import (
	"context"

	"tidewater/internal/limit/fair"
	"tidewater/internal/topicconfig"
)

// Users share the limits of the cluster: for partitions, delegation tokens, properties, and the
// size of the state. A part of each limit is reserved for administrators. So they can still repair
// the cluster, and remove what is too much.

// reservedPart of each limit, a tenth, is only for administrators and for the brokers themselves.
const reservedPart = 10

type userKey struct{}

// requester says for which kind of client a change is.
type requester struct {
	user     bool // not an administrator
	reserved bool // administrators exist, so the reserve is not the user's
	rights   SettingsRights
	client   fair.Client
}

// ForUser marks the changes of a client that is not an administrator. reserved says that the
// cluster has administrators, because it checks ACLs. Changes without this mark may use the whole
// limits.
func ForUser(ctx context.Context, reserved bool) context.Context {
	return context.WithValue(ctx, userKey{}, requester{user: true, reserved: reserved})
}

// WithClient names the user of a context from ForUser. Users without a name share their turns.
func WithClient(ctx context.Context, client fair.Client) context.Context {
	a := requesterOf(ctx)
	a.client = client
	return context.WithValue(ctx, userKey{}, a)
}

// SettingsRights returns an error if a client must not change a topic's settings from old to now.
// For a new topic, old has the cluster's defaults.
type SettingsRights func(old, now *topicconfig.Settings) error

// WithSettingsRights has the changes of topics under ctx checked by rights. Its error is returned
// as it is.
func WithSettingsRights(ctx context.Context, rights SettingsRights) context.Context {
	a := requesterOf(ctx)
	a.rights = rights
	return context.WithValue(ctx, userKey{}, a)
}

func (a requester) mayConfigure(old, now *topicconfig.Settings) error {
	if a.rights == nil {
		return nil
	}
	return a.rights(old, now)
}

func requesterOf(ctx context.Context) requester {
	a, _ := ctx.Value(userKey{}).(requester)
	return a
}

// most returns the part of a limit that the client may use.
func (a requester) most(limit int64) int64 {
	if a.reserved {
		return limit - limit/reservedPart
	}
	return limit
}

// reserveText explains in an error why the limit is lower than the documented one.
func (a requester) reserveText() string {
	if a.reserved {
		return "; the rest is reserved for administrators (Alter on the cluster)"
	}
	return ""
}
