package cluster

import (
	"fmt"
	"math"
)

// Bootstrap gives the cluster its identity. It is the first command of a
// cluster's life.
type Bootstrap struct {
	Identity     Identity `cbor:"1,keyasint,omitempty"`
	FeatureLevel uint32   `cbor:"2,keyasint,omitempty"`
	// Restoring: Restore commands follow, the last of them with Final.
	Restoring bool `cbor:"3,keyasint,omitempty"`
	// Founders are the first voters of the controller's group. They are listed as brokers, offline
	// until they register.
	Founders []Member `cbor:"4,keyasint,omitempty"`
}

func (b *Bootstrap) kind() uint64 { return kindBootstrap }

func (b *Bootstrap) apply(s *state) (any, error) {
	if s.v.identity == b.Identity {
		return nil, nil // the same command again
	}
	if s.v.identity != (Identity{}) {
		return nil, fmt.Errorf("%w: the cluster is %x incarnation %d already", ErrInvalidRequest,
			s.v.identity.ClusterID, s.v.identity.Incarnation)
	}
	s.v.identity, s.v.featureLevel, s.v.restoring = b.Identity, b.FeatureLevel, b.Restoring
	s.v.nextControllerID = max(s.v.nextControllerID, 2)
	for _, m := range b.Founders {
		brokerTable.put(s, m.Node, &Broker{ID: m.Node, Disk: m.Disk, RPCAddr: m.Addr, Controller: m.Replica, Offline: true})
		s.v.nextControllerID = max(s.v.nextControllerID, m.Replica+1)
	}
	return nil, nil
}

// AllocateProducerIDs reserves Count producer ids. The result is the first one, an int64.
type AllocateProducerIDs struct {
	Count int64 `cbor:"1,keyasint,omitempty"`
}

func (a *AllocateProducerIDs) kind() uint64 { return kindAllocateProducerIDs }

func (a *AllocateProducerIDs) apply(s *state) (any, error) {
	if a.Count < 1 || a.Count > math.MaxInt64-s.v.nextProducerID {
		return nil, fmt.Errorf("%w: %d producer ids", ErrInvalidRequest, a.Count)
	}
	first := s.v.nextProducerID
	s.v.nextProducerID += a.Count
	return first, nil
}

// SetFeatureLevel raises the feature level of the cluster.
type SetFeatureLevel struct {
	Level uint32 `cbor:"1,keyasint,omitempty"`
}

func (f *SetFeatureLevel) kind() uint64 { return kindSetFeatureLevel }

func (f *SetFeatureLevel) apply(s *state) (any, error) {
	// A broker may have registered since the command was planned.
	if err := s.v.canRaise(f.Level); err != nil {
		return nil, err
	}
	s.v.featureLevel = f.Level
	return nil, nil
}
