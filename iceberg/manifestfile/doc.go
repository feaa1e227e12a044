// Package manifestfile encodes the manifests and manifest lists of Iceberg tables (table
// specification, "Manifests" and "Manifest Lists").
//
// Iceberg's library builds an Avro schema and a compressor for each file. For the few entries of a
// small commit, that takes ten times as long as the encoding. So this package writes small files of
// format version 2 itself: not compressed, with the library's schemas, which it builds once. It
// passes all other files to the library. Readers get the same entries either way.
//
// The package does no I/O and has no goroutines. A mutex guards the cache of schemas.
package manifestfile
