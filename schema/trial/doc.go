// Package trial tries a client's schema in a child process before the broker parses it. The
// libraries for schemas have slow and large cases, and only the end of a process interrupts them.
//
//	registry, proxy ▸ Try ▸ passed before? ▸ the user's turn ▸ child: parse, compile or compare
//
// The child is the same binary, without the broker's environment. It answers one trial after the
// other, and exits when one exceeds a limit. It returns only a verdict: the broker repeats the work
// for a schema that has passed.
//
// Each child has a goroutine that waits for it. A child ends after a few idle seconds, or with the
// broker. Nothing is stored. Decision 0067 has the reasons.
package trial
