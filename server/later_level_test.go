//go:build tidewater_later

package server

import "tidewater/internal/featurelevel"

// With this tag, the test binary is a later build for TestRollingUpgrade. The tag changes only this
// package, so no other is compiled twice.
func init() { featurelevel.Max++ }
