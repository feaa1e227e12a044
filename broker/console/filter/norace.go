//go:build !race

package filter

// addressFactor is the address space that a byte of memory needs.
const addressFactor = 1
