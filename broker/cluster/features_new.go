//go:build !tidewater_before

package cluster

// The newest that this build reads: feature level, commands, stored values.
const (
	featureLevelMax = 8
	commandVersion  = 10
	entityVersion   = 9
)
