// Package deletes writes the files that delete single rows of an Iceberg table by their position,
// and says from manifests which data files have deleted rows. iceberg/scan reads such files.
//
//	manifests --Index--> which data files may have deleted rows
//	positions --Writer--> version 2: one position delete file for each data file
//	                      version 3: one Puffin file with a deletion vector for each data file
//
// A commit that adds delete files must follow these rules, or deleted rows come back:
//   - It computes the positions again in each attempt. Another writer may have replaced a data
//     file, or deleted more of its rows.
//   - A data file has one deletion vector at most. So the positions include those that were deleted
//     before, and the commit removes the delete files that had them.
//   - If the table has fewer rows afterwards, the snapshot's operation is "overwrite" or "delete".
//     Engines look for conflicting deletes only in such snapshots. "replace" is right only if the
//     rows were deleted before, and the same snapshot adds their data file.
//
// The package has no goroutines, locks, clock or randomness. Uncommitted files are orphans.
package deletes
