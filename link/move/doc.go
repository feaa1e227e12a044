// Package move has the state machines of a cutover and of a rollback. They move the writers of
// mirror topics from a link's source to this cluster, and back.
//
//	cutover    catch-up ▸ block ▸ drain ▸ seal ▸ copy-groups ▸ accept      on failure: undo-block
//	rollback   freeze ▸ check ▸ unblock ▸ write ▸ commit-groups ▸ release  on failure: restore-block
//
// The controller stores a step before the step changes the source, and each step can be repeated.
// Undoing is a stored step, too, so no process undoes a move that another one finishes.
//
// Kafka cannot make a change of properties or a marker conditional. Three rules keep the requests
// of an earlier process harmless:
//   - A machine writes to the source only for leaseTime after a compare-and-swap in the controller.
//   - After a takeover, or a write with an unknown outcome, it waits settleTime before it goes on.
//   - Records have a stored producer id, with the sequence that the source's log dictates. Markers
//     have the attempt as their coordinator epoch. So the source refuses most requests that are
//     later still. The others shift an offset, which stops the rollback.
//
// The package has no goroutine, clock or connection: Env supplies them.
package move
