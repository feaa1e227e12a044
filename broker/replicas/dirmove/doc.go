// Package dirmove moves a replica from one data directory of its broker to another
// (docs/decisions/0008-data-directories.md).
//
// Each data directory has its own journal. During a move, both journals have the replica for a
// while, and only one of them counts. A small file in the target directory, the arrival
// (intent_file.go), says which: the new one if the arrival is complete, else the old one. So a
// crash at any time leaves exactly one replica. If the arrival was not complete, the next start of
// the broker also begins the move again.
//
//	stage      step                                                  after a crash, the broker opens the replica
//	preparing  write the arrival                                     in the old directory
//	copying    copy most files, while the replica serves clients     in the old directory
//	switching  transfer leadership, halt the replica, copy the rest  in the old directory
//	           write the replica to the new journal                  in the old directory, although it is in both
//	           replace the arrival by one that says "complete"       in the new directory
//	           open the replica there                                in the new directory
//	deleting   remove it from the old journal, then its old files    in the new directory
//	           remove the arrival                                    in the new directory
//
// Move makes the steps, and Recover decides after a crash. Both start no goroutine, read no clock
// and draw nothing at random: the broker calls them from a loop, the simulation from one seed. What
// survives a crash is the arrival, the two journals and the replica's files.
package dirmove
