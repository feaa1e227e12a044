package sql

import "math"

// The limits of every query in a broker.
const (
	// columnsMax limits the columns that a query reads, and those of its result. fieldsMax limits the
	// fields inside them, at all depths.
	columnsMax, fieldsMax = 200, 2000
	// cellBytesMax limits the text of a value in a result, and nameBytesMax the name of a column.
	cellBytesMax, nameBytesMax = 256, 1024
	// resultBytesMax limits a result, which stays in memory while a browser reads it.
	resultBytesMax = 4 << 20
	// objectBytesMax limits a manifest or a manifest list, which are read whole, and a delete file.
	objectBytesMax = 32 << 20
	// nodesMax limits the work of binding a query, and so the size of its expressions once aliases
	// and regular expressions are expanded. constantBytesMax limits the texts that binding computes.
	nodesMax, constantBytesMax = 30_000, 1 << 20
	// patternStepsMax limits a regular expression on one value, to about a second at worst.
	patternStepsMax = 1 << 26
)

// The limits of every query, also outside a broker.
const (
	// depthMax limits how deep expressions are nested.
	depthMax = 200
	// patternBytesMax limits a regular expression and its replacement.
	patternBytesMax = 1024
	// groupsMax is the highest group of a regular expression that a query can name, as in DuckDB.
	groupsMax = 9
	// foldedPerNode characters of regexcost.Folded count like one node.
	foldedPerNode = 32
)

// Limits bound one query in a broker.
type Limits struct {
	// Rows is the most rows of a result. Result.More reports further ones.
	Rows int
	// Groups is the most groups of GROUP BY.
	Groups int
	// ReadBytes is the most bytes from the bucket.
	ReadBytes int64
	// MemoryBytes limits the groups and rows that are kept, with the texts that functions return for
	// one row. It also limits the pages of a row group, and a quarter of it the lists of one row.
	MemoryBytes int
	// DeletesBytes limits the list of a table's delete files, the positions of its deleted rows, and
	// the reading of one delete file. So a query on deleted rows needs up to three times as much more.
	DeletesBytes int64
}

// bounds are all limits of a query.
type bounds struct {
	Limits
	columns, fields, cellBytes, nameBytes int
	nodes, constantBytes, patternSteps    int
	objectBytes                           int64
	anyManifest                           bool // also those outside the table's location
}

func (l Limits) inBroker() bounds {
	return bounds{Limits: l, columns: columnsMax, fields: fieldsMax, cellBytes: cellBytesMax, objectBytes: objectBytesMax,
		nodes: nodesMax, constantBytes: constantBytesMax, patternSteps: patternStepsMax, nameBytes: nameBytesMax}
}

// endless is a limit that nothing reaches. It can be doubled without an overflow.
const endless = math.MaxInt / 4

// unbounded is for a query in the user's own process.
var unbounded = bounds{Limits: Limits{Rows: endless, Groups: endless, ReadBytes: endless, MemoryBytes: endless, DeletesBytes: endless},
	columns: endless, fields: endless, cellBytes: endless, objectBytes: endless, anyManifest: true,
	nodes: 100 * nodesMax, constantBytes: 100 * constantBytesMax, patternSteps: endless, nameBytes: endless}
