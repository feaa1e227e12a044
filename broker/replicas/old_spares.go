package replicas

import "tidewater/internal/record"

// oldSpares has the bytes of each replica that the bucket already had when the disk became nearly
// full. It is nil while the disk is not.
//
// These bytes count for no user, because tiered topics fill every disk with them. Newer ones do
// count. FreeSpace has evidently fallen behind, so their writer could otherwise fill the disk.
type oldSpares map[record.PartitionID]int64

// replicaBytes divides the disk space of a replica. The bucket has the spare bytes, too.
type replicaBytes struct{ required, spare int64 }

// count returns the bytes of each replica that count for its writers, and the next oldSpares.
func (o oldSpares) count(replicas map[record.PartitionID]replicaBytes) (counted map[record.PartitionID]int64, next oldSpares) {
	counted, next = map[record.PartitionID]int64{}, oldSpares{}
	for id, b := range replicas {
		old, known := o[id]
		if !known {
			old = b.spare
		}
		// Freed bytes give no credit. Those that a copy pins for a while get theirs back.
		next[id] = min(old, b.required+b.spare)
		counted[id] = b.required + max(b.spare-old, 0)
	}
	return counted, next
}

// bytesIn measures the replicas of a directory.
func (ps *Set) bytesIn(d *Dir) map[record.PartitionID]replicaBytes {
	all := map[record.PartitionID]replicaBytes{}
	for _, h := range ps.In(d) {
		b := replicaBytes{required: h.RequiredBytes()}
		for _, s := range h.Spares() {
			b.spare += s.Bytes
		}
		all[h.ID()] = b
	}
	return all
}
