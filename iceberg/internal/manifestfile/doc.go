// Package manifestfile encodes the manifests and manifest lists of Iceberg tables, and decodes
// manifests (table specification, "Manifests" and "Manifest Lists").
//
// Iceberg's library builds an Avro schema and a compressor for each file. For the few entries of a
// small commit, that takes ten times as long as the encoding. So this package writes small files of
// format version 2 itself: not compressed, with the library's schemas, which it builds once. It
// passes all other files to the library. Readers get the same entries either way.
//
// The library also parses the schema of each file that it reads, and a table with one row per key
// reads all its manifests for each commit. So Entries decodes a small manifest with the schema that
// the library has cached, if the file has exactly that schema.
//
// The package has no goroutines, and only Entries does I/O. A mutex guards the cache of schemas.
package manifestfile
