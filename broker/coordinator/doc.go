// Package coordinator is the common part of the group coordinator and the transaction coordinator.
// Both store their state as records of an internal topic, by key. The leader of a partition of that
// topic coordinates the keys in it.
//
//	request ▸ Shell.With ▸ Core ▸ effects ┬ records ▸ the partition's log ▸ committed ▸ Core ▸ …
//	                                      ├ answers
//	                                      └ other asynchronous work, such as sending markers
//	Step ┬ Replay: a new leader reads its log, a piece at a time
//	     ├ Core.Step: timeouts and other work that is due
//	     └ Compactor: writes the current records of a long log again, and drops the older part
//
// There is one Core for each partition. It has no goroutine and no clock: the Runtime steps it
// under its mutex. A Core returns its I/O as ordered effects. The Runtime carries them out after it
// has released the mutex. Only one goroutine at a time passes records to the logs, so that a log
// has them in the order in which the core made them.
//
// A log reports results on its own goroutines, which must not wait. There the Runtime only sends
// answers, and leaves all other work to Run, its only loop.
//
// A coordinator writes only in the leader epoch in which it loaded. So a broker that has lost the
// partition without noticing changes nothing.
package coordinator
