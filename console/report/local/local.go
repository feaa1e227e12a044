// Package local reads what one broker knows for its report to the console: its partitions, the
// groups that it coordinates, and the consumers that it has delayed. Package report samples these,
// and combines the reports of all brokers.
//
// It has no state and no goroutines.
package local

import (
	"context"
	"slices"
	"sync"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/kafka"
	"tidewater/broker/replicas"
	"tidewater/broker/tables"
	"tidewater/console/report"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
)

// Broker has the parts of a running broker that a report describes.
type Broker struct {
	Controller   *cluster.Controller
	Replicas     *replicas.Set
	Coordinators *coordinatorhost.Coordinators
	Kafka        *kafka.Server
	// Partition returns a log as clients see it.
	Partition func(record.PartitionID) (kafka.Partition, error)
	Bucket    *bucket.Bucket // nil without one
	Tables    *tables.Tables // nil if the broker writes none
}

// Partitions implements report.Config.Partitions.
func (b *Broker) Partitions(topic string) (all []report.Partition) {
	var tiered map[record.PartitionID]logio.TieredSize
	if b.Bucket != nil {
		tiered = b.Bucket.TieredSizes()
	}
	for _, t := range b.Controller.View().Topics() {
		if topic != "" && t.Name != topic {
			continue
		}
		// Parsing the properties takes longer than the rest, so it is done only where it is needed.
		hasTable := sync.OnceValue(func() bool { return b.Tables != nil && b.Controller.Settings(t).Iceberg.On() })
		all = slices.Grow(all, len(t.Partitions))
		for n := range int32(len(t.Partitions)) {
			id := record.PartitionID{Topic: t.ID, Partition: n}
			p := report.Partition{Topic: t.Name, Number: n}
			if t.Followed() && !b.followed(id, &p) || !t.Followed() && !b.hosted(id, tiered, &p) {
				continue
			}
			if _, ledAndTiered := tiered[id]; ledAndTiered && hasTable() {
				end, _ := b.Tables.End(id)
				p.HasTable, p.TableEnd = true, int64(end)
			}
			all = append(all, p)
		}
	}
	return all
}

// hosted describes a replica, and returns false if this broker has none.
func (b *Broker) hosted(id record.PartitionID, tiered map[record.PartitionID]logio.TieredSize, p *report.Partition) bool {
	h, err := b.Replicas.Get(id)
	if err != nil {
		return false
	}
	memoryStart := h.InMemory()
	p.DiskBytes = h.LocalBytes()
	o, leading := h.Marks()
	if p.LogEnd = int64(o.LogEnd); !leading {
		return true
	}
	p.Undecided, p.Waiting = int64(o.HighWatermark-o.LastStable), h.Uncommitted()
	p.Leads, p.Bytes = true, p.DiskBytes
	p.Start, p.LocalStart, p.MemoryStart, p.End = int64(o.LogStart), int64(o.LocalLogStart), int64(memoryStart), int64(o.HighWatermark)
	if size, ok := tiered[id]; ok {
		p.BucketBytes, p.BucketEnd = size.StoredBytes(), int64(b.Bucket.End(id))
		p.Bytes = p.BucketBytes + size.MissingBytes()
	}
	return true
}

// followed describes a partition that a read replica follows, and returns false unless this broker
// serves it. All its records are in the bucket.
func (b *Broker) followed(id record.PartitionID, p *report.Partition) bool {
	log, err := b.Partition(id)
	if err != nil {
		return false
	}
	o, err := log.Offsets()
	end := int64(o.HighWatermark)
	p.Leads, p.Start, p.LocalStart, p.MemoryStart, p.End, p.BucketEnd = true, int64(o.LogStart), end, end, end, end
	return err == nil
}

// Time implements report.Config.Time. It returns the newest timestamp of the record's batch.
// It passes over the markers of transactions, which no consumer waits for.
func (b *Broker) Time(ctx context.Context, at report.Position) int64 {
	t := b.Controller.View().TopicByName(at.Topic)
	if t == nil || ctx.Err() != nil {
		return 0
	}
	log, err := b.Partition(record.PartitionID{Topic: t.ID, Partition: at.Partition})
	if err != nil {
		return 0
	}
	const markersMax = 10 // in a row; after more, the time is unknown
	offset := record.Offset(at.Offset)
	for range markersMax + 1 {
		read, err := log.Read(ctx, logio.ReadRequest{Offset: offset, BytesMax: 1, MinOne: true, CurrentEpoch: -1})
		if read.Release != nil {
			defer read.Release()
		}
		if err != nil || len(read.Batches) == 0 {
			return 0
		}
		batch := record.Batch(read.Batches[0])
		if !batch.Control() {
			return max(batch.MaxTimestamp(), 0)
		}
		if offset = batch.NextOffset(); offset >= read.Offsets.HighWatermark {
			return report.OnlyMarkers
		}
	}
	return 0
}

// Awaited implements report.Config.Awaited.
func (b *Broker) Awaited(ctx context.Context, topic string, number int32) []int32 {
	v := b.Controller.View()
	t := v.TopicByName(topic)
	if t == nil {
		return nil
	}
	id := record.PartitionID{Topic: t.ID, Partition: number}
	h, err := b.Replicas.Get(id)
	if p := v.PartitionOf(id); err == nil && p != nil {
		return replicas.Awaited(ctx, h, p)
	}
	return nil
}

// Readings implements report.Config.Readings.
func (b *Broker) Readings() (all []report.GroupProgress) {
	for _, lag := range b.Coordinators.PartitionLags() {
		all = append(all, report.GroupProgress(lag))
	}
	return all
}

// Throttled implements report.Config.Throttled.
func (b *Broker) Throttled() (all []report.Consumer) {
	for _, c := range b.Kafka.ThrottledConsumers(time.Now()) {
		all = append(all, report.Consumer(c))
	}
	return all
}

// Elsewhere implements report.Config.Elsewhere.
func (b *Broker) Elsewhere(topic string) map[string]report.ExternalTable {
	all := map[string]report.ExternalTable{}
	if b.Tables == nil {
		return all
	}
	for name, e := range b.Tables.ExternalStates() {
		if topic == "" || name == topic {
			all[name] = report.ExternalTable(e)
		}
	}
	return all
}

// MountJobs lists the jobs of s for the console, without those that change nothing. s may be
// nil.
func MountJobs(s *mount.Service) func() []report.Job {
	return func() (all []report.Job) {
		if s == nil {
			return nil
		}
		for _, j := range s.Jobs() {
			if r := j.Request; r.Action != mount.List && !r.DryRun {
				all = append(all, report.Job{Began: j.Began, Action: string(r.Action), Topic: r.Topic, As: r.As,
					Step: j.State.Step, Done: j.State.Done, Error: j.State.Error})
			}
		}
		return all
	}
}
