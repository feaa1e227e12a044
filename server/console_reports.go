package server

import (
	"context"
	"sync"
	"time"

	"tidewater/broker/kafka"
	"tidewater/broker/replicas"
	"tidewater/console"
	"tidewater/console/report"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
	"tidewater/tiering/manifest"
)

// awaited implements report.Config.Awaited.
func (r reportedPartitions) awaited(ctx context.Context, topic string, number int32) []int32 {
	v := r.b.controller.View()
	t := v.TopicByName(topic)
	if t == nil {
		return nil
	}
	id := record.PartitionID{Topic: t.ID, Partition: number}
	h, err := r.b.parts.Get(id)
	if p := v.PartitionOf(id); err == nil && p != nil {
		return replicas.Awaited(ctx, h, p)
	}
	return nil
}

// reportedReadings implements report.Config.Readings.
func reportedReadings(b *Broker) (all []report.Reading) {
	for _, lag := range b.coordinators.PartitionLags() {
		all = append(all, report.Reading(lag))
	}
	return all
}

// reportedThrottles implements report.Config.Throttled.
func reportedThrottles(b *Broker) (all []report.Consumer) {
	for _, c := range kafka.ThrottledConsumers(b.kafka, time.Now()) {
		all = append(all, report.Consumer(c))
	}
	return all
}

// reportedJobs implements report.Config.Jobs. It leaves out the jobs that change nothing.
func reportedJobs(b *Broker) (all []report.Job) {
	if b.mounts == nil {
		return nil
	}
	for _, j := range b.mounts.Jobs() {
		if r := j.Request; r.Action != mount.List && !r.DryRun {
			all = append(all, report.Job{Began: j.Began, Action: string(r.Action), Topic: r.Topic, As: r.As,
				Step: j.State.Step, Done: j.State.Done, Error: j.State.Error})
		}
	}
	return all
}

// oldestPointFor is how long the console uses the time of the oldest restore point. Finding it
// costs a request to the bucket.
const oldestPointFor = time.Minute

// restoreWindow returns console.Cluster.RestoreWindow.
func restoreWindow(b *Broker) func(context.Context) console.RestoreWindow {
	var (
		mu    sync.Mutex
		known = console.RestoreWindow{Length: max(b.cfg.RestoreWindow, b.cfg.DeleteGrace, b.controller.View().Settings().RestoreWindow)}
		asked time.Time
	)
	return func(ctx context.Context) console.RestoreWindow {
		mu.Lock()
		w, due := known, time.Since(asked) >= oldestPointFor
		if due {
			asked = time.Now() // other pages use the last answer meanwhile
		}
		mu.Unlock()
		if !due {
			return w
		}
		if ms, err := manifest.OldestPoint(ctx, b.bucket.Store(), b.bucket.Layout()); err == nil && ms > 0 {
			w.Oldest = time.UnixMilli(ms)
			mu.Lock()
			defer mu.Unlock()
			known = w
		}
		return w
	}
}
