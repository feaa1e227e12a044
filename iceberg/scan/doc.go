// Package scan reads a table of ours: counts, groups, highest offsets, rows.
//
// It stands over iceberg-go's scan (planning by column bounds, delete files,
// schema evolution by field id), so that what it shows is what any engine
// shows. That serves `tidewater table` and verify.
//
// That scan decodes in goroutines of its own, where a panic ends the process. So
// a broker uses Files, Parts, ReadPart and the functions built on them. They
// decode in the caller's goroutine, and apply delete files themselves.
//
// A Table is one snapshot of one instant; nothing is cached. Memory is bounded
// by a few record batches, and for Group by GroupsMax.
package scan
