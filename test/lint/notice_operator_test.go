//go:build kubernetes

package lint

import (
	"path/filepath"
	"testing"
)

// TestOperatorNotice is TestNotice for the operator. The gate does not download its modules, so
// `make kubernetes` and the workflow of a release run this test.
func TestOperatorNotice(t *testing.T) {
	t.Setenv("GOOS", "linux")
	checkNotice(t, filepath.Join(root, "deploy", "operator"), ".", `Tidewater operator
Licensed under the Apache License, Version 2.0 (see LICENSE).

The operator contains code of the modules below, each under its own licence;
the texts are in the modules' sources. Written by
go test -tags kubernetes ./test/lint -run TestOperatorNotice -rewrite-notice

`)
}
