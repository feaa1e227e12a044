// Package maintain keeps the tables of a topic small: it merges data files, expires snapshots, and
// deletes orphans. Package commit calls a Maintainer between its rounds, and for an operator's Job.
//
//	merge    merge.go has the steps; merge_plan.go chooses the files, translate.MergeFiles copies
//	         their rows, and merge_commit.go replaces them; optimize.go merges on request
//	expire   retention.go says which snapshots expire, and expire.go removes them
//	clean    clean.go deletes the files that no snapshot refers to
//
// Invariants:
//   - A merge replaces files by one with exactly their live rows, or is dropped. It moves no
//     offsets, brings no deleted row back (merge_deletes.go), and changes no row's id.
//   - Only a table's own files are deleted, and none in an external catalog.
//
// The package has no goroutine, lock or clock. Only Merge.Write may run at the same time as other
// calls. Nothing survives a crash: the next plan starts from the table, and the files of an
// unfinished merge are orphans.
package maintain
