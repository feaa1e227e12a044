// Package membership is one broker's place in its cluster. The controller (broker/cluster) decides
// who belongs to the cluster; this package is the side of the broker that asks it.
//
// A start calls the methods of a Member in this order:
//
//	Listen         network.go   listens for other brokers; a cluster of one has no network
//	Find           find.go      finds the cluster of the data directory, joins one, or founds one
//	MeetPeers      liveness.go  tells the Raft groups which brokers are up
//	AwaitIdentity  find.go      waits until the controller knows the cluster
//	Register       register.go  gives the controller the broker's addresses
//
// After that, all methods are safe for concurrent use. Report is the only loop. The broker's place
// survives a crash in the identity of its data directory.
package membership
