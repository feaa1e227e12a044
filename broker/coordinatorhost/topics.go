package coordinatorhost

import (
	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// topics tells the group coordinator which topics exist.
type topics struct{ view func() *cluster.View }

// ByName implements group.Topics.
func (a topics) ByName(name string) (id record.TopicID, partitions int32, ok bool) {
	t := a.view().TopicByName(name)
	if t == nil {
		return id, 0, false
	}
	return t.ID, int32(len(t.Partitions)), true
}

// ByID implements group.Topics.
func (a topics) ByID(id record.TopicID) (name string, partitions int32, ok bool) {
	t := a.view().Topic(id)
	if t == nil {
		return "", 0, false
	}
	return t.Name, int32(len(t.Partitions)), true
}

// Names implements group.Topics.
func (a topics) Names() []string {
	all := a.view().Topics()
	names := make([]string, len(all))
	for i, t := range all {
		names[i] = t.Name
	}
	return names
}

// Racks implements group.Topics.
func (a topics) Racks(id record.TopicID, partition int32) []string {
	v := a.view()
	p := v.PartitionOf(record.PartitionID{Topic: id, Partition: partition})
	if p == nil {
		return nil
	}
	var racks []string
	for _, r := range p.Target() {
		if b := v.Broker(r.Node); b != nil && b.Rack != "" {
			racks = append(racks, b.Rack)
		}
	}
	return racks
}

// Version implements group.Topics: the controller's log is longer whenever something changed.
func (a topics) Version() uint64 { return uint64(a.view().Applied()) }
