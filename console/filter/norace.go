//go:build !race

package filter

// addressFactor is the address space that a byte of memory needs.
const addressFactor = 1

// exitShadow is an exit code of its own only with the race detector.
const exitShadow = exitRuntime
