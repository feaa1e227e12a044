// Package rpc defines the calls between brokers: their method numbers, their messages, and a typed
// way to make and answer them. The controller's calls are in broker/cluster.
//
// In the data flow it stands above peer, which carries the bytes, and below everything that asks
// another broker something:
//
//	rpc.Ends.Ask(ctx, network, 2, request) ─► peer.Network ──TCP──► peer.Network ─► handler
//
// A caller asks with Call.Ask, or asks several brokers at once with Call.AskAll. The broker
// registers each handler once: network.Handle(rpc.Ends.Answer(handler)). The list of calls is in
// calls.go.
//
// Invariants:
//   - A method number is never used again for another call.
//   - Brokers of two builds work in one cluster, so messages keep their bytes
//     (docs/formats/rpc.md). A broker that does not know a call answers peer.ErrUnknownMethod.
//   - No message makes a decoder panic, or allocate more than its bytes can hold.
//
// The package has no state and no locks. AskAll starts one goroutine for each broker it asks, which
// ends when the broker has answered or the context ends.
package rpc
