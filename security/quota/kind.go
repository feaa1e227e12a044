package quota

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
)

// Kind is what a quota bounds. The numbers are stored.
type Kind uint8

const (
	// ProducerBytes are those of Produce requests.
	ProducerBytes Kind = iota
	// ConsumerBytes are those of Fetch answers.
	ConsumerBytes
	// RequestTime is in hundredths of the time that one connection has.
	RequestTime
	// Mutations are partitions created and deleted.
	Mutations
	// Connections are those that an address opens.
	Connections

	// Kinds is how many there are.
	Kinds = 5
)

// ErrInvalid: an entity or a quota that cannot be. Answer INVALID_REQUEST.
var ErrInvalid = errors.New("invalid quota")

func names() [Kinds]string {
	return [Kinds]string{"producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate"}
}

// String is Kafka's name of the quota.
func (k Kind) String() string { return names()[k] }

// ParseKind finds a kind by Kafka's name.
func ParseKind(name string) (Kind, error) {
	all := names()
	if i := slices.Index(all[:], name); i >= 0 {
		return Kind(i), nil
	}
	return 0, fmt.Errorf("%w: there is no %q: want one of %q", ErrInvalid, name, all)
}

// Check returns why a number is not a valid quota of this kind.
func (k Kind) Check(perSecond float64) error {
	most, whole := float64(math.MaxInt64), true
	switch k {
	case RequestTime, Mutations:
		most, whole = math.MaxFloat64, false
	case Connections:
		most = math.MaxInt32
	}
	switch {
	case !(perSecond > 0): // also NaN
		return fmt.Errorf("%w: %s is %v, want more than 0; to lift a quota, delete it", ErrInvalid, k, perSecond)
	case perSecond > most:
		return fmt.Errorf("%w: %s is %v, at most %v can be", ErrInvalid, k, perSecond, most)
	case whole && perSecond != math.Trunc(perSecond):
		return fmt.Errorf("%w: %s is %v, want a whole number", ErrInvalid, k, perSecond)
	}
	return nil
}

// waitMax is the longest wait in one answer. The rest is in the answer to the client's next
// request. For time it is Kafka's, so that a slow moment of the broker does not lock a client out.
// It is the same for connections, which are kept open during the wait.
func (k Kind) waitMax() time.Duration {
	if k == RequestTime || k == Connections {
		return time.Second
	}
	return 10 * time.Minute
}
