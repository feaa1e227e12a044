package txn

// A restore may bring __transaction_state back to an earlier moment than the logs of the
// transactions' partitions. A transactional id from before the restore must not go on: the
// coordinator would assign producer epochs a second time, and a partition that knows these epochs
// would take new batches for duplicates.
//
// So the coordinator removes every id whose newest record is from before the restore, and refuses
// its producers until then. The next producer gets a new producer id. The restore itself has ended
// the id's open transaction (RestoreResolver).
//
//	__transaction_state   ──restored records──┤ Config.Past ├── tombstones, new ids ──▸
//
// After a crash, the next load removes the ids that have no tombstone yet.

// leavePast marks a loaded id for removal.
func (t *transaction) leavePast() {
	t.past = true
	if t.state == ongoing || t.state.prepared() { // send no markers: the restore wrote them
		t.state, t.places = completeAbort, nil
	}
}

// Past reports whether this coordinator still has ids from before a restore, or may have some.
func (c *Coordinator) Past() (left bool) {
	c.Each(func(k *core) {
		for _, t := range k.txns { // the order does not matter
			left = left || t.past
		}
		left = left || k.loading
	})
	return left
}

// NewestCommit returns when the newest transaction of a producer began that is known as committed
// and may have written to a partition, in ms since the Unix epoch; 0 if that is not known.
func (p *RestoreResolver) NewestCommit(at TopicPartition, producer int64) (began int64) {
	for _, d := range p.history(producer) {
		if d.outcome == committed && d.wrote.may(at) {
			began = max(began, d.began)
		}
	}
	return began
}
