// Package watch polls the read replicas and the restore drill that a broker's settings name, for
// the console. Both only read the bucket, so the cluster cannot find them there.
//
//	replica's admin address, /health/role ─┐
//	drill's metrics, as a file or at a URL ┴▸ Watcher.Run ▸ newest result of each ▸ pages, history
//
// Invariants:
//   - A page reads only the newest results. It never waits for a replica or a drill.
//   - No answer is trusted. Time and size are limited, redirects are not followed, and only
//     numbers, known words and cluster IDs are accepted. A request carries no credentials.
//   - Results are only displayed. The broker decides nothing by them.
//
// Run has one goroutine for each replica and one for the drill, and waits for them. Watcher.mu
// guards the results, which end with the process.
package watch
