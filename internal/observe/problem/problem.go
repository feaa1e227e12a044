// Package problem has the type by which every part of a broker reports what is wrong with it. The
// broker collects the problems for 'tidewater cluster status' and for alerts (broker/admin).
package problem

// Problem is something that stops users, or will soon.
type Problem struct {
	Cause  string // what is wrong, with the facts that locate it
	Remedy string // what an operator does about it
}
