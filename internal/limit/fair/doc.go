// Package fair shares a limit, such as an amount of memory, among clients. One connection, one
// address or one user can use nearly all of it while no other client needs it, and can never keep
// others out.
//
// Five rules do this:
//
//   - Headroom. A user, or an address without a user, gets more only while it holds at most seven
//     times what is free (moreFactor). One greedy client stops at seven eighths, and each further
//     one leaves an eighth of the rest. This is the dynamic threshold of shared packet buffers
//     (Choudhury and Hahne, 1998). A connection that holds nothing may go further (firstFactor), so
//     it gets a first part even if others of its owner are greedy.
//   - Turns. Those that wait are served by start-time fair queueing: a client with a thousand
//     requests in the queue has one turn, then the next client has one. A newcomer waits for one
//     turn of each other client at most.
//   - Own part. Config.Own is granted to each connection in any case. The total can pass the limit
//     by as much. Config.OwnSharesMax limits how often one user gets it.
//   - Overdraft. Share.Add and large grants let one client fill the limit in spite of the headroom.
//     With Config.Overdraft, clients that hold little are served even then.
//   - Reserve. Only administrators use the last part of the limit, and they do not queue behind
//     others.
//
// A Limit never takes anything back. Whoever waits calls Config.Pressed, whose owner can close the
// connections that hold their part without using it.
//
// Processors and Throttle share what has no known capacity: processor time, and the loops of Raft.
//
// Limit.mu is a leaf: nothing is called and nothing is waited for while it is locked. The only
// goroutine is the probe of Processors, which ends as soon as it has run.
package fair
