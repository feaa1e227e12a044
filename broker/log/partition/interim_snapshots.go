package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"tidewater/internal/record"
)

// If a mark has no room for the producers, a start reads all batches after their newest snapshot.
// Active segments can fill the disk, so such a partition also writes snapshots between two seals.
// It does that after interimBytesMin of batches, at most once in interimEvery.
const interimBytesMin, interimEvery = 2 << 20, time.Minute

// interimSnapshot describes the last snapshot within an active segment.
type interimSnapshot struct {
	base         record.Offset // of the segment
	payloadBytes int64         // that the segment had
	triedMs      int64
}

// snapshotIfDue writes an interim snapshot. The caller has called begin.
func (p *Partition) snapshotIfDue() error {
	in, ok := p.segments.Active()
	fresh := in.PayloadBytes
	if in.Base == p.interim.base {
		fresh -= p.interim.payloadBytes
	}
	if !ok || fresh < interimBytesMin || p.nowMs()-p.interim.triedMs < interimEvery.Milliseconds() {
		return nil
	}
	var data []byte
	p.mu.Lock()
	// After a crash, the segment may go further than the stable state.
	if s := &p.stable.producers; s.encodedBytes(markProducersMax) > markProducersMax && s.snapshotExcess() < fresh && p.stable.next == in.Next {
		data = encodeSnapshot(p.cfg.Identity, in.Next, &p.stable.producers)
	}
	p.mu.Unlock()
	if data == nil {
		return nil
	}
	p.interim.triedMs = p.nowMs()
	if err := p.snapshots.write(&p.cfg, in.Next, data); err != nil {
		return err
	}
	p.interim.base, p.interim.payloadBytes = in.Base, in.PayloadBytes
	return p.pruneSnapshots()
}

// pruneSnapshots deletes the snapshots that follow another one within the same segment: old interim
// ones, and those of joined segments. The first one and the segment's batches lead to the same
// state. The newest two stay, because the durable mark may lag. The caller has called begin.
func (p *Partition) pruneSnapshots() error {
	defer p.snapshots.changed()
	at, err := listSnapshots(p.cfg.FS, p.cfg.Dir)
	if err != nil {
		return err
	}
	infos := p.segmentInfos()
	for i := 1; i < len(at)-2; i++ {
		for len(infos) > 0 && infos[0].Next <= at[i] {
			infos = infos[1:]
		}
		if len(infos) == 0 || at[i-1] < infos[0].Base {
			continue
		}
		if err := p.cfg.FS.Remove(snapshotName(p.cfg.Dir, at[i])); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove producer snapshot at %d: %w", at[i], err)
		}
	}
	return nil
}
