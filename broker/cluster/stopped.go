package cluster

import "fmt"

// A promote continues the cluster from its metadata in the bucket. So a broker that has stopped for
// a promote confirms no change: the promoted cluster might lack it.
var (
	errStopped = fmt.Errorf("%w: a read replica is being promoted, or has been: make the change on the promoted cluster, "+
		"or here after 'tidewater replica cancel-promote'", ErrPolicy)
	errStoppedMeanwhile = fmt.Errorf("%w: a promote of a read replica began during the change: check whether the promoted cluster has it", ErrUnknownOutcome)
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
