// Package restore makes, from a bucket alone, what a cluster needs to go on:
// its metadata, and for every partition where the log begins and ends, its
// epochs and its producer state.
//
// It stands between the bucket and package server, which applies the Plan to
// an empty data directory before it listens. No segment is copied: the new
// incarnation's first manifests name the old objects by their full keys, and
// reads fetch them when somebody asks.
//
// Steps, in this order:
//
//  1. find the newest incarnation that is complete (has cluster metadata)
//  2. take the next number: from here on the old cluster is fenced
//  3. read the newest metadata; take the tables over (Config.Fence), so that no
//     table passes what is read next; then the newest cut and all tail objects
//  4. per partition: the newest manifest, then the contiguous run of tail
//     batches behind it (highest epoch first, stop at a gap); what the manifest does
//     not cover is stored as one segment of the new incarnation, with the bytes as they were;
//     write the new incarnation's manifest 1
//  5. append the markers that open transactions lack, and replace those of transactions that
//     must be aborted (Config.Markers, replace.go)
//  6. store what was not found in the bucket (losses.go)
//  7. write the new incarnation's metadata: now it is complete
//
// Invariants: a restore that dies before step 7 leaves an incomplete incarnation, which the
// next one passes over. After step 7, the next one continues from the new incarnation, and reports
// the same losses. A restore changes and deletes no object of the old incarnation.
// Of two restores with Config.Replaces, the loser never fences the winner (exclusive.go).
// Every group starts above FloorTerm, the counters above all that was seen.
//
// A restore to a past time goes by a restore point instead (point_in_time.go, past.go, rewind.go).
// A new topic can begin with a stored log (adopt.go).
//
// A topic with missing or damaged objects does not hide the faults of others (damage.go). The
// restored cluster later deletes what its predecessors have left (incarnation_cleaner.go,
// lineage.go).
//
// A promote is a restore after a handover, which stops the writes of a running source
// (handover.go). A failback reads where the restored logs left the old ones (fork.go).
//
// The package starts no goroutine; steps 3 to 5 use those of Config.AtOnce. A Workspace bounds
// the memory: tail objects pass through its scratch file (tails.go).
package restore
