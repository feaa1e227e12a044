// Package featurelevel has the range of feature levels that this build supports. A feature level is
// a set of formats on which all brokers of a cluster can rely.
//
// A build reads the data of every level in its range. It writes the data of a level only after an
// operator has raised the cluster to that level. Until then, every broker can go back to the
// previous build.
//
// Min is also the version in the identity of a data directory, in the header of each object in the
// bucket, and in the first message between brokers. A process reads one of these before it changes
// anything, so raising Min would refuse the data of every release. A change of a format raises only
// Max. docs/formats/README.md has the rules, and TestFrozenData in cmd/tidewater checks them.
package featurelevel

import (
	"errors"
	"fmt"
)

// Min is the lowest level that this build supports. It is that of version 0.1, and stays.
const Min = 29

// Max is the highest level that this build supports, and that of a new cluster. Only the test of a
// rolling upgrade assigns to it, when its process starts.
var Max uint32 = Min

// ErrTooOld reports data below Min. Such data is not damaged, and a retry does not help.
var ErrTooOld = errors.New("was written by an earlier build of Tidewater")

// TooOld returns ErrTooOld with its remedy. subject names the data, as in "data directory /data".
func TooOld(subject string) error {
	return fmt.Errorf("%s %w, and this build reads only feature level %d and above: use the build that wrote it, "+
		"or start a new cluster with empty data directories and an unused prefix in the bucket", subject, ErrTooOld, Min)
}
