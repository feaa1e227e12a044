//go:build race

package filter

// addressFactor makes room for the shadow memory of the race detector.
const addressFactor = 8
