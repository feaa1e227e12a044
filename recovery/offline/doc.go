// Package offline changes the data directory of a broker that does not run, and prepares what the
// broker does at its next start:
//
//   - Restore makes an empty directory continue a cluster from its bucket ('tidewater restore').
//   - PlanRecovery makes one broker continue alone after a majority of the replicas is lost
//     ('tidewater partition unsafe-recover').
//
// Neither runs a Raft group. Each leaves a plan in the data directory, and the broker applies it
// with Plans:
//
//	command                          plan           start of the broker
//	Restore       ─ reads bucket ──► restore.json ─► RestorePlan: each partition begins where the
//	                                                 bucket ended, the controller imports its metadata
//	PlanRecovery  ─ reads journals ► recover.json ─► RecoveryPlan: lost groups restart from one
//	                                                 replica, the controller removes the lost brokers
//
// A command that is cut off changes nothing: the restore writes the directory's identity last, and
// the recovery its plan. A start that is cut off applies the plan again. The broker deletes the
// plan when everything in it has lasted.
//
// Two more commands build on these:
//
//   - Promote is a restore next to a running read replica, after the source has stopped its writes.
//     SwitchToPromoted then replaces the replica's files ('tidewater replica promote'), and
//     SwitchToJoin deletes those of its other brokers.
//   - Failback saves the records that only a replaced broker has, and moves its files aside
//     ('tidewater replica failback').
//
// What a restore works out from the logs in the bucket is in tiering/restore and recovery/restored,
// which have no disk and no clock of their own: the simulation runs them.
//
// There are no goroutines here. The commands hold the locks of the data directories while they run.
package offline
