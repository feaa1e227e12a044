// Package guest runs a transform's code in a child process of the same binary. The code is a
// WebAssembly module for Redpanda's ABI, on wazero, or a script, on goja.
//
//	broker                                   child (Main)
//	Start ── settings, code ───── pipe ────▸ limits itself, drops its system calls, compiles
//	      ── start ───────────────────────▸  runs the code until it waits for input
//	Run   ── records ────── shared memory ─▸ passes them to the code, one by one
//	      ◂─ outputs, progress ───────────   after each record
//	      ◂─ log, registry calls ─ pipe ───  at any time; then "done" or "failed"
//
// The child publishes its progress in the shared memory after each record. So if it is killed, the
// parent still has the outputs of the earlier records, and knows which record was at work.
//
// Go cannot interrupt compiled WebAssembly, so the parent enforces the limits: while it waits for
// the child, it checks the child's CPU time and memory every 10 ms (watch.go). Between calls,
// nothing runs in either process. After a failure that the child survives, it starts the code again
// with empty state, without compiling it again.
//
// The parent trusts nothing that the child writes: it copies bytes out of the shared memory before
// it parses them, and checks each length, index and count (records.go). On Linux, the child cannot
// open files or sockets, even if the code escapes from its engine (internal/confine).
//
// A *Failure is the code's fault. Any other error blames no record: somebody killed the child, the
// registry is unavailable, or the context ended. The caller may try again.
//
// A Guest has one goroutine, which waits for the child's end. Only the cache of compiled code is on
// disk (cache.go), and it may be lost at any time. docs/transforms-code.md describes what the code
// sees.
package guest
