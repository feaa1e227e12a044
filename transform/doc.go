// Package transform runs transforms: code that reads one topic and writes to others, exactly once.
// docs/transforms.md is the guide, and docs/decisions/0045-transforms.md has the reasons.
//
// A transform is a Kafka client inside the broker, with the rights and quotas of a user. The leader
// of an input partition works on that partition:
//
//	Fetch (read_committed) ▸ input ▸ guest, a child process ▸ Produce ▸ TxnOffsetCommit ▸ EndTxn
//	                                                          └──────── one transaction ───────┘
//
// The controller has the definition of a transform (cluster.Transform), the topic __transform_code
// its code, and a group its position. The calls of package api change them (calls.go, deploy.go).
//
// Invariants:
//   - Output and position change only together, in a transaction.
//   - A partition has one transactional id. A task first fences the former one with InitProducerId,
//     then checks that the definition is still current, and then reads the position (session.go).
//     So a change of the definition, followed by a fence, ends all writes of the old one.
//   - After any error, a task forgets its session and begins again. It never repeats a write.
//   - A position moves only by a new group, which is complete before the definition names it.
//   - Text that may quote a record reaches only those who may read the input. It is never in the
//     broker's log, and never in a problem.
//
// Goroutines: Service.Run follows the views and the leaders. It starts one goroutine for each
// transform that has input on this broker (runner.go), which works on up to tasksAtOnce partitions
// at a time. An idle partition has no goroutine, timer or request.
//
// Locks: Service.mu guards the maps of runners and histories, runner.mu a runner's tasks, and
// history.mu the log. None is held during a call. runner.guestMu gives the tasks turns at the
// child, and client.firstInput at reading while memory is short. A task takes firstInput first.
//
// After a crash, the next leader's fence aborts the open transaction. Counts and log lines are
// lost.
package transform
