//go:build !linux || !(amd64 || arm64) || race

package confine

// Seal is not available on this system, or with the race detector.
func Seal() error { return ErrNoSeal }

// SealExcept is not available either.
func SealExcept(string) error { return ErrNoSeal }

// CanSealExcept returns false.
func CanSealExcept() bool { return false }
