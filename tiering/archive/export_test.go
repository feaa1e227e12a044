package archive

import "testing"

// SetWindowKeys lowers the number of listed objects in memory for one test, which must not be
// parallel.
func SetWindowKeys(t *testing.T, keys int) {
	before := windowKeys
	windowKeys = keys
	t.Cleanup(func() { windowKeys = before })
}
