package catalog

import (
	"github.com/apache/iceberg-go/table"
)

// AssertUploaded is the requirement that the bucket has the files which a commit refers to. The
// function uploads those that are missing, and may be called again. The cluster's own catalog
// writes its metadata file meanwhile. A catalog in another process cannot get this requirement.
type AssertUploaded func() error

// Validate implements table.Requirement.
func (upload AssertUploaded) Validate(table.Metadata) error { return upload() }

// GetType implements table.Requirement.
func (AssertUploaded) GetType() string { return "assert-uploaded" }
