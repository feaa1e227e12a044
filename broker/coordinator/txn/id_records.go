package txn

import (
	"maps"
	"slices"
)

// idRecords has the newest record of each transactional id while a coordinator or a restore reads
// the log. It builds the lists of commits (commits.go) from the records, and bounds their memory:
// any client may commit transactions with many partitions. Lists that do not fit are forgotten.
//
// The zero value has no room for lists.
type idRecords struct {
	listBytes, listBytesMax int64 // of all lists, without their backlogs

	newest   map[string]*stateRecord   // their lists lack the backlogs; see all
	backlogs map[string]*commitBacklog // an entry for each id with commits
	waiting  bool                      // whether any backlog may have commits
}

// commitBacklog has the commits that the list of an id still lacks. Each change passes over the
// whole list, and a tiny record can follow thousands of remembered partitions. So commits wait
// until they are as large as the list. Reading a log then takes time in proportion to its size.
type commitBacklog struct {
	commits          []commit
	bytes, listBytes int64
}

// put makes f the newest record of an id, and completes it with what the record before says.
func (r *idRecords) put(id string, f *stateRecord) {
	if r.newest == nil {
		r.newest, r.backlogs = map[string]*stateRecord{}, map[string]*commitBacklog{}
	}
	hasList := f.commits != nil
	f.inherit(r.newest[id])
	r.newest[id] = f
	one, commits := f.ownCommit()
	if !hasList && !commits {
		return
	}
	if hasList { // the record of a renewal replaces the list and its backlog
		r.dropList(id)
	}
	b := r.backlogs[id]
	if b == nil {
		b = &commitBacklog{}
		r.backlogs[id] = b
	}
	if commits {
		b.commits, b.bytes = append(b.commits, one), b.bytes+commitBytes+placesMemory(one.places)
		r.waiting = true
	}
	if b.bytes >= b.listBytes {
		r.flush(id)
	}
}

// remove forgets an id, if it is known.
func (r *idRecords) remove(id string) {
	r.dropList(id)
	delete(r.newest, id)
}

// all returns the newest record of each id, with its complete list.
func (r *idRecords) all() map[string]*stateRecord {
	if r.waiting {
		for _, id := range slices.Sorted(maps.Keys(r.backlogs)) { // the order decides which lists fit
			r.flush(id)
		}
		r.waiting = false
	}
	return r.newest
}

// flush adds the backlog of an id to its list, and forgets the list if it then does not fit.
func (r *idRecords) flush(id string) {
	f, b := r.newest[id], r.backlogs[id]
	if len(b.commits) > 0 {
		f.addCommits(b.commits...)
	}
	r.listBytes -= b.listBytes
	size := f.commitsSize()
	if r.listBytes+size > r.listBytesMax {
		f.forgetCommits()
		size = 0
	}
	r.listBytes += size
	*b = commitBacklog{listBytes: size}
}

func (r *idRecords) dropList(id string) {
	if b := r.backlogs[id]; b != nil {
		r.listBytes -= b.listBytes
		delete(r.backlogs, id)
	}
}
