//go:build !race

package testrace

// Enabled is true in a build with the race detector.
const Enabled = false
