package cluster

import (
	"fmt"
	"slices"

	"tidewater/security/auth"
)

// A promote continues the cluster from its metadata in the bucket. So a broker that has stopped for
// a promote confirms no change: the promoted cluster might lack it.
var (
	errStopped = fmt.Errorf("%w: a read replica is being promoted, or has been: make the change on the promoted cluster, "+
		"or here after 'tidewater replica cancel-promote'", ErrPolicy)
	errReplaced = fmt.Errorf("%w: a read replica is being promoted, or has been, and that cannot be canceled: "+
		"make the change on the promoted cluster", ErrPolicy)
	errStoppedMeanwhile = fmt.Errorf("%w: a promote of a read replica began during the change: check whether the promoted cluster has it", ErrUnknownOutcome)
	errRevokedHere      = fmt.Errorf("%w: the access is revoked on this cluster, but a read replica is being promoted, or has been: "+
		"revoke it on the promoted cluster, too", ErrPolicy)
)

// stoppedFor reports whether a promote has stopped this broker, and cmd changes something that a
// promote carries over. That is everything except the brokers.
func (c *Config) stoppedFor(cmd Command) bool {
	switch cmd.(type) {
	case *SetBrokerMode, *UnregisterBroker:
		return false
	}
	return c.Stopped != nil && c.Stopped()
}

// refusal returns the error for a command that a stopped broker does not carry out.
func (c *Config) refusal() error {
	if c.Replaced != nil && c.Replaced() {
		return errReplaced
	}
	return errStopped
}

// revokes reports whether cmd only takes access away. A stopped cluster still serves reads, so it
// carries out such a command. It does not confirm it.
func revokes(cmd Command) bool {
	switch c := cmd.(type) {
	case *AlterCredentials:
		return len(c.Set) == 0 && len(c.Remove) > 0
	case *AlterACLs:
		return len(c.Add) == 0 && len(c.Remove) > 0 && !slices.ContainsFunc(c.Remove, func(a auth.ACL) bool { return a.Permission != auth.Allow })
	case *SetDelegation:
		return c.Token.ExpiresMs < c.WasMs
	case *RotateSecret:
		return true
	}
	return false
}

// unconfirmed returns the error for a command that a stopped broker has carried out.
func unconfirmed(cmd Command) error {
	if revokes(cmd) {
		return errRevokedHere
	}
	return errStoppedMeanwhile
}
