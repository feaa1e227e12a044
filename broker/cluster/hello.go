package cluster

import (
	"context"
	"crypto/sha256"
	"slices"
	"strings"
)

// hello is the answer of a broker about itself.
type hello struct {
	Node  int32    `cbor:"1,keyasint,omitempty"`
	Disk  [16]byte `cbor:"2,keyasint"`
	Seeds [32]byte `cbor:"3,keyasint"` // seedsHash of its seed list
	// Brings: the broker has the identity of a new cluster from a restore, so no other broker may found
	// one.
	Brings bool `cbor:"4,keyasint,omitempty"`
	// Member is its membership; nil if it has none.
	Member *Membership `cbor:"5,keyasint,omitempty"`
}

// seedsHash is equal for seed lists with the same addresses, in any order.
func seedsHash(seeds []string) [32]byte {
	sorted := slices.Compact(slices.Sorted(slices.Values(seeds)))
	return sha256.Sum256([]byte(strings.Join(sorted, "\n")))
}

// Answers reports whether a broker with the disk of b answers at addr.
func Answers(ctx context.Context, peers Peers, addr string, b LostBroker) bool {
	answer, err := peers.Ask(ctx, addr, MethodHello, nil)
	if err != nil {
		return false
	}
	h, err := decode[hello](answer)
	return err == nil && h.Node == b.Node && h.Disk == b.Disk
}
