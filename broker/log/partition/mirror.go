package partition

import (
	"fmt"
	"math"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// The offsets of a mirror topic belong to the source of its link. Until a cutover, only appends
// with AppendRequest.Mirrored take any. They wait for room like those of a client. Four checks on
// the shard loop stop one that is late:
//
//	the topic's state   this broker knows that the link no longer copies
//	the config floor    this broker does not know it yet, but the log does
//	the term            another leader may have appended since the link has read the log's end
//	the base offset     an earlier append of the link has failed

// linkState returns the zero value for an ordinary topic. The caller must not hold mu.
func (p *Partition) linkState() logio.LinkState {
	if p.cfg.Link == nil {
		return logio.LinkState{}
	}
	return p.cfg.Link()
}

// checkWriter returns why the topic accepts no batch from the sender of r, or nil.
func (p *Partition) checkWriter(r *logio.AppendRequest) error {
	switch {
	case r.Mirrored && !p.linkState().Copying:
		return fmt.Errorf("%w: no link copies the topic", logio.ErrReadOnly)
	case r.Mirrored, r.Batch.Control(), p.cfg.Closed == nil:
		return nil
	}
	return p.cfg.Closed()
}

// answerUnneededMarker reports whether r is a marker that it has answered without an append.
func (p *Partition) answerUnneededMarker(g Group, r *logio.AppendRequest) bool {
	drops, err := p.dropsMarker(r.Batch)
	if drops {
		err = p.checkLeader(g)
	}
	switch done := r.Done; {
	case err != nil:
		done(p.refused(err))
	case drops:
		// A leader that was replaced may lack the records of the transaction.
		g.ReadIndex(func(_ record.Index, lost error) {
			done(p.result(logio.AppendResult{BaseOffset: -1, AppendTime: -1}, lost))
		})
	}
	return drops || err != nil
}

// dropsMarker reports whether b is a marker that must take no offset. A transaction can name a
// mirror topic although its records are refused there. Its coordinator retries until the marker is
// acknowledged, so a refusal would block the transaction in all other topics.
func (p *Partition) dropsMarker(b record.Batch) (bool, error) {
	if !b.Control() {
		return false, nil
	}
	link := p.linkState()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !link.Linked, slices.ContainsFunc(p.live.producers.txns.undecided, func(t transaction) bool { return t.producer == b.ProducerID() }):
		// The transaction has records here, and no committed marker. A rollback waits for its end.
		return false, nil
	case ConfigFloorAt(link.ConfigVersion) < p.marks.floor:
		return false, fmt.Errorf("%w: %s: this broker lacks the newest state of the topic's link", logio.ErrNotLeader, p.Name())
	case link.Mirrored:
		delete(p.guards, b.ProducerID()) // as the marker would
	}
	return link.Mirrored, nil
}

// mirroredSettings are the rules for batches that a source has accepted long ago: any size, time
// and codec.
var mirroredSettings = topicconfig.Settings{CompressionProducer: true, MaxMessageBytes: math.MaxInt32}

// newMirroredAdmission reads the records of a link's batch only to check that they can be read. A
// valid CRC does not show that, and all readers of the log rely on it.
func newMirroredAdmission(b record.Batch, s *topicconfig.Settings) *admission {
	return &admission{batch: b, settings: &mirroredSettings, compacted: s.CleanupCompact, first: math.MinInt64, last: math.MaxInt64, newest: math.MinInt64}
}
