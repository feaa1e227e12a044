package sim

import (
	"context"
	"fmt"
	"slices"

	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/txn"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// openGroups opens the group coordinator, if the shape needs one.
func (proc *process) openGroups() (err error) {
	w := proc.w
	if !w.shape.groups() {
		return nil
	}
	proc.groups, err = group.Open(group.Config{
		Partitions: one, Topics: w, Random: w, Past: proc.past(w.offsets()), Now: proc.node.clock, Log: w.log, LogRecords: logRecords, Fault: w.cfg.Groups,
	})
	if err == nil {
		proc.coordinators = append(proc.coordinators, &coordinatorDriver{steppedCoordinator: proc.groups, process: proc, slot: w.offsets().slot})
	}
	return err
}

// offsets returns the only partition of __consumer_offsets.
func (w *world) offsets() *model { return w.model(record.PartitionID{Topic: w.ids.offsets}) }

// endTransaction appends a marker. Markers for __consumer_offsets go through the group coordinator,
// which must apply or drop the pending offsets.
func (p *hostedReplica) endTransaction(m logio.Marker, done func(error)) {
	if p.model.topic.name == offsetsName {
		p.process.groups.EndTransaction(0, m, done)
		return
	}
	p.EndTransaction(m, done)
}

// groupsLowered lowers committed offsets that are above the end of their restored log, as a
// restored broker does. It reports whether that work is done.
func (c *cluster) groupsLowered() bool {
	if !c.w.shape.groups() {
		return true
	}
	at := c.leader(c.w.offsets().slot)
	if at == nil {
		return false
	}
	at.process.stepSoon()
	return at.process.groups.LowerOffsets(func(topic string, partition int32) (record.Offset, bool) {
		if t := c.w.place(txn.TopicPartition{Topic: topic, Partition: partition}); t == nil {
			return 0, false
		} else if begun := c.restored[t.id]; begun != nil {
			return begun.Next, true
		}
		return 0, true
	})
}

// uncut describes a coordinator log that the newest cut does not fully cover, or returns "". A
// restore uses the cut to determine which transactions were decided.
func (w *world) uncut() string {
	if !w.shape.groups() {
		return ""
	}
	cut, err := manifest.NewestCut(context.Background(), w.backingStore.Mem, w.active.layout)
	if err != nil {
		return fmt.Sprintf("there is no cut: %v", err)
	}
	for _, t := range w.parts {
		if !t.topic.internal {
			continue
		}
		i := slices.IndexFunc(cut.Ends, func(e manifest.CutEnd) bool { return e.Partition == t.id })
		if i < 0 || cut.Ends[i].End < t.hw {
			return fmt.Sprintf("partition %d: the newest cut ends before %d", t.slot, t.hw)
		}
	}
	return ""
}

// The world supplies the topic metadata and the randomness of the group coordinators.
var _ group.Topics = (*world)(nil)

// ByName implements group.Topics.
func (w *world) ByName(name string) (record.TopicID, int32, bool) {
	for _, t := range w.topics {
		if t.name == name {
			return t.id, t.partitions, true
		}
	}
	return record.TopicID{}, 0, false
}

// ByID implements group.Topics.
func (w *world) ByID(id record.TopicID) (string, int32, bool) {
	for _, t := range w.topics {
		if t.id == id {
			return t.name, t.partitions, true
		}
	}
	return "", 0, false
}

// Names implements group.Topics.
func (w *world) Names() (names []string) {
	for _, t := range w.topics {
		names = append(names, t.name)
	}
	slices.Sort(names)
	return names
}

// Racks implements group.Topics.
func (w *world) Racks(record.TopicID, int32) []string { return nil }

// Version implements group.Topics. The topics never change.
func (w *world) Version() uint64 { return 1 }

// Read implements io.Reader.
func (w *world) Read(b []byte) (int, error) {
	w.random(b)
	return len(b), nil
}
