package sim

import (
	"errors"
	"fmt"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	sharedfiles "tidewater/broker/log/shared"
	"tidewater/internal/record"
)

// savedBatches is what a failback finds on the disks of all old brokers. It stands for
// offline.Failback, which reads the same logs and writes their records to files.
type savedBatches struct {
	crcs map[savedBatch]bool
	// excused is the offset below which clients deleted the records, or the failback names a gap.
	excused map[record.PartitionID]record.Offset
}

type savedBatch struct {
	id   record.PartitionID
	base record.Offset
	crc  uint32
}

// failBack cuts the power of a replaced cluster, and checks that its disks have every acked batch
// that the new cluster lacks.
func failBack(c *cluster) {
	w := c.w
	c.lose()
	found := savedBatches{map[savedBatch]bool{}, map[record.PartitionID]record.Offset{}}
	for _, n := range c.nodes {
		n.cutPower()
		for _, d := range n.drives {
			if err := found.read(n, d); err != nil && !n.rotten {
				w.violate(saved, "broker %d: %v", n.id, err)
			}
		}
	}
	w.stats.Failbacks++
	w.say("incarnation %d fails back", c.layout.Incarnation)
	for _, a := range c.handover.acks {
		switch id := a.part.id; {
		case a.next <= c.handover.ends[id]:
		case found.crcs[savedBatch{id, a.base, a.crc}]:
			w.stats.Saved++
		case a.base >= found.excused[id]:
			w.violate(saved, "%d: broker %d acked [%d, %d); the new cluster has the log up to %d, and no old disk has the batch",
				a.part.slot, a.node, a.base, a.next, c.handover.ends[id])
		}
	}
}

// read adds the batches behind the fork that one data directory has.
func (s *savedBatches) read(n *node, d *drive) (err error) {
	w, incarnation := n.w, uint64(n.c.layout.Incarnation)
	d.disk.SetCapacity(diskBytes)
	size := w.shape.JournalFileBytes
	store := sharedfiles.NewStore(d.disk, "journal")
	j, groups, err := journal.Open(journal.Config{FS: d.disk, Dir: "journal", Shared: store, ClusterID: w.ids.cluster,
		Incarnation: incarnation, Salt: w.rng.Uint64, Log: w.log,
		FileBytes: size, FirstBytes: size, LiveBytesMax: liveFilesMax * size})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, j.Close()) }()
	for i := range groups {
		id := groups[i].ID
		t := w.model(id)
		if t == nil || !t.topic.tiered {
			continue
		}
		folder := fmt.Sprintf("partitions/%s-%d", t.topic.name, id.Partition)
		who := segment.Identity{ClusterID: w.ids.cluster, Incarnation: incarnation, Partition: id}
		log, err := partition.OpenOfflineLog(d.disk, folder, who, &groups[i], store)
		if err != nil {
			return fmt.Errorf("open %s: %w", folder, err)
		}
		log.CommittedOnly = w.cfg.FailbackCommitted
		s.excused[id] = max(s.excused[id], log.LogStart, log.LocalStart)
		err = log.Scan(max(n.c.handover.ends[id], log.LogStart), func(b record.Batch) error {
			s.crcs[savedBatch{id, b.BaseOffset(), b.CRC()}] = true
			return nil
		})
		if err := errors.Join(err, log.Close()); err != nil {
			return fmt.Errorf("read %s: %w", folder, err)
		}
	}
	return nil
}
