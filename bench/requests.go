package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/bench/generator"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
)

const month = 30 * 24 * time.Hour

// requestPrices are the dollars of one request to S3 Standard in us-east-1. Deletes are free.
var requestPrices = map[string]float64{"put": 5e-6, "put_stream": 5e-6, "list": 5e-6, "get": 4e-7, "head": 4e-7}

// storeUsage is a broker's requests to the store and their price, per second.
type storeUsage struct{ requests, dollars float64 }

// storeUsageOf compares two readings of a broker's metrics.
func storeUsageOf(before, after map[string]float64, seconds float64) (u storeUsage) {
	for name, value := range after {
		if operation, ok := strings.CutPrefix(name, `tidewater_bucket_requests_total{operation="`); ok {
			rate := (value - before[name]) / seconds
			u.requests += rate
			u.dollars += rate * requestPrices[strings.TrimSuffix(operation, `"}`)]
		}
	}
	return u
}

func (u storeUsage) addCost(r *result) *result {
	return r.add("to the store", "requests/s", u.requests).add("which cost", "$ a month", u.dollars*month.Seconds())
}

// busyRequests runs the figure requests: what one broker asks of the store for a topic with a table
// that nobody reads. docs/cost.md uses it.
func busyRequests(ctx context.Context, b *bench) error {
	for _, row := range []struct {
		rate       float64 // bytes per second
		partitions int32
	}{{5e6, 60}, {busyRate, busyPartitions}, {busyRate, 60}} {
		err := withBusyCluster(ctx, b, 1, func(c *busyCluster) error {
			if err := launch.CreateTopic(ctx, c.k, busyTopic, row.partitions, tableProperties("key_value")...); err != nil {
				return err
			}
			var meter errgroup.Group
			var used storeUsage
			meter.Go(func() (err error) { used, err = c.storeUse(ctx); return err })
			g, err := c.send(ctx, generator.Random, row.rate, float64(b.seconds))
			if err = errors.Join(err, meter.Wait()); err != nil {
				return err
			}
			return b.results.add(used.addCost(newResult("requests", "%d partitions with a table", row.partitions).add("", "MB/s", g.MBps())))
		})
		if err != nil {
			return fmt.Errorf("%d partitions: %w", row.partitions, err)
		}
	}
	return nil
}

// storeUse measures the requests after the warm-up, in which the table and the first manifests are
// created.
func (c *busyCluster) storeUse(ctx context.Context) (storeUsage, error) {
	if err := loop.Sleep(ctx, busyWarmUp); err != nil {
		return storeUsage{}, err
	}
	began := time.Now()
	before, err := launch.Metrics(ctx, c.ports.admin)
	if err == nil {
		err = loop.Sleep(ctx, c.b.runFor())
	}
	if err != nil {
		return storeUsage{}, err
	}
	after, err := launch.Metrics(ctx, c.ports.admin)
	return storeUsageOf(before, after, time.Since(began).Seconds()), err
}
