package report

import (
	"fmt"
	"slices"
	"time"
)

// GroupProgress is how a group advances in a partition where it lags. Its coordinator measures that
// every ten seconds, for the 16 partitions with the group's highest lags.
type GroupProgress struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Records is the lag after the offset Committed.
	Committed int64 `json:"committed"`
	Records   int64 `json:"records"`
	// Still is for how long the group has lagged at this offset.
	Still time.Duration `json:"still_ns"`
	// Read and Written are the records per second that were committed and produced during the last
	// Window.
	Read    float64       `json:"read"`
	Written float64       `json:"written"`
	Window  time.Duration `json:"window_ns"`
}

// Consumer is a client as the description of its group names it.
type Consumer struct {
	ClientID string `json:"client_id"`
	Host     string `json:"host"`
}

// partitionLags is the kind of the series of PartitionLagOf.
const partitionLags = "partition"

// PartitionLagOf is the series of a group's lag in one partition, in records. It is 0 while the
// partition has no GroupProgress.
func PartitionLagOf(group, topic string, partition int32) string {
	return fmt.Sprintf("%s/%s/%d/%s", partitionLags, topic, partition, group)
}

// Reading returns how Request.Group advances in a partition, nil if no coordinator follows that.
func (rs *Reports) Reading(topic string, partition int32) *GroupProgress {
	for _, r := range rs.Brokers {
		if i := slices.IndexFunc(r.Readings, func(x GroupProgress) bool { return x.Topic == topic && x.Partition == partition }); i >= 0 {
			return &r.Readings[i]
		}
	}
	return nil
}

// Throttles reports whether a broker has delayed a consumer for its quota in the last half minute.
// It needs Request.Group.
func (rs *Reports) Throttles(node int32, c Consumer) bool {
	return slices.ContainsFunc(rs.Brokers, func(r *Report) bool { return r.Node == node && slices.Contains(r.Throttled, c) })
}
