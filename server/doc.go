// Package server builds a broker from the packages below. It opens them, connects them, runs their
// loops, and closes them. The logic of a feature is in the feature's package.
//
// A feature is a Component, with its loops, calls, metrics and problems. To add one, write a
// function that returns its Component, and name that function in a list of roles.go. If it has
// settings, its package declares them with their flags, and Config gets a field for them. Read
// these first:
//
//	component.go what a component is
//	roles.go     the components of a writable broker, of a read replica, and of a rehearsal
//	broker.go    Open: chooses the role, and opens its components in order
//	close.go     Close: hands leadership over, and closes everything
//	config.go    the settings, and the checks that concern several features
//	commands.go  what works without a running broker: restore, failback, recovery, the bucket check
//
// The other files are named for the components that they have.
//
// All brokers of a role run the same loops. What a loop does depends on what the broker leads: it
// uploads the partitions that it leads, writes the table of a topic if it leads partition 0, and
// does the housekeeping if it leads the controller. Each loop is a goroutine of one errgroup. If a
// loop fails, the broker stops.
//
// What survives a crash is in the packages below (docs/formats/data-directory.md).
package server
