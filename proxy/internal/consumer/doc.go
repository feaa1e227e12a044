// Package consumer has the consumer instances of the HTTP proxy. An instance lives in the memory of
// one broker, its owner, and every broker can serve it.
//
//	proxy ▸ Service.Do, Poll ▸ the brokers, in the order for this instance ▸ instance ▸ client
//	                           └ rpc.Consumer, unless it is this broker
//
//	service.go   finds the owner, and repeats a poll until it has records
//	owner.go     the instances of this broker: their limits, start and end
//	instance.go  membership in the group, positions and commits
//	requests.go  the requests to an instance, except polls
//	poll.go      fetches records, and turns them into JSON
//
// An instance keeps no records, only two positions in each partition:
//
//	committed ≤ confirmed ≤ next
//	            └───────────┘ the records of the last response
//
// Each poll first closes that gap. If the client has the last response, confirmed moves up.
// Otherwise next moves back, and the records come again.
//
// Invariants:
//   - A client that sends cursors has confirmed every record that an instance commits by itself.
//   - A response that moves next has a new cursor, and no other response has that cursor while the
//     gap is open.
//   - The name of an instance includes its principal, so no other user can reach or block it.
//
// Each instance has one goroutine for heartbeats, automatic commits and its expiry. Requests and
// that goroutine take turns (instance.turn), and keep the turn across Kafka requests. Service.mu is
// a leaf. Nothing survives a crash but the committed offsets.
package consumer
