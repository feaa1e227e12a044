// Package scan reads a table in the cluster's bucket: counts, groups, highest offsets and rows.
//
// It builds on iceberg-go's scan (planning by column bounds, delete files, schema evolution by
// field id), so it returns the same rows as any engine. `tidewater table` and verify use it.
//
// That scan decodes in goroutines of its own, where a panic ends the process. So
// a broker uses Files, Parts, ReadPart and the functions built on them. They
// decode in the caller's goroutine, and apply delete files themselves. A DeleteIndex finds the
// deleted rows for iceberg/sql, which walks the data files itself.
//
// A Table is one snapshot; nothing is cached. Memory is bounded by a few record batches, and for
// CountBy by GroupsMax.
package scan
