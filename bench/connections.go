package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	manyConnections = 10_000
	// askEvery is the interval between the requests of one connection. The first requests of all
	// connections are spread over one interval.
	askEvery  = time.Second
	newcomers = 200
	// betweenThem is the pause between two new clients, so that they add little load themselves.
	betweenThem = 50 * time.Millisecond
)

// connections runs the figure connections. It measures what 10,000 connections cost, first idle and
// then with one request per second each, and how they affect a new client's latency.
func connections(ctx context.Context, w *testbed) error {
	p, err := w.plain(ctx)
	if err != nil {
		return err
	}
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	if err := launch.CreateTopic(ctx, k, loadTopic, 1); err != nil {
		return err
	}
	before, err := w.served(ctx, p, "no others", nil, 0)
	if err != nil {
		return err
	}
	all := make([]*kafkaConn, manyConnections)
	defer func() {
		for _, c := range all {
			if c != nil {
				c.Close()
			}
		}
	}()
	at := time.Now()
	for i := range all {
		if all[i], err = dialKafkaConn(w.ports.kafka); err != nil {
			return fmt.Errorf("connection %d: %w", i, err)
		}
		if _, err := all[i].ask(fetchOnce()); err != nil { // the broker closes a connection that sends no request within 30 s
			return fmt.Errorf("connection %d: %w", i, err)
		}
	}
	say("%d connections made in %.1f s", manyConnections, time.Since(at).Seconds())
	if _, err := w.served(ctx, p, fmt.Sprintf("beside %d idle ones", manyConnections), nil, before); err != nil {
		return err
	}
	_, err = w.served(ctx, p, fmt.Sprintf("beside %d that each ask once a second", manyConnections), all, before)
	return err
}

// fetchOnce returns a Fetch request for an empty partition that the broker answers at once.
func fetchOnce() *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxBytes, req.SessionEpoch = 11, 1<<20, -1
	t := kmsg.NewFetchRequestTopic()
	t.Topic = loadTopic
	p := kmsg.NewFetchRequestTopicPartition()
	p.PartitionMaxBytes = 1 << 20
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

// served measures how long a new client takes from dialing to its second response, while the
// connections in asking send requests. It also measures the broker's CPU and memory, and returns
// the resident bytes.
func (w *testbed) served(ctx context.Context, p *run.Process, name string, asking []*kafkaConn, memoryBefore float64) (resident float64, err error) {
	ended, stop := context.WithCancel(ctx)
	defer stop()
	var running sync.WaitGroup
	var asked, failed atomic.Int64
	for i, c := range asking {
		running.Go(func() {
			rest := askEvery * time.Duration(i) / time.Duration(len(asking))
			for loop.Sleep(ended, rest) == nil {
				if _, err := c.ask(fetchOnce()); err != nil {
					failed.Add(1)
					return
				}
				asked.Add(1)
				rest = askEvery
			}
		})
	}
	if err := loop.Sleep(ctx, 2*askEvery); err != nil { // until every connection sends requests
		return 0, err
	}
	asked.Store(0)
	m := startMeter(p)
	var took []float64
	for range newcomers {
		at := time.Now()
		if err := greet(w.ports.kafka); err != nil {
			return 0, fmt.Errorf("new client: %w", err)
		}
		took = append(took, float64(time.Since(at).Microseconds())/1000)
		if err := loop.Sleep(ctx, betweenThem); err != nil {
			return 0, err
		}
	}
	u := m.stop()
	answers := float64(asked.Load())
	stop()
	running.Wait()
	if n := failed.Load(); n > 0 {
		return 0, fmt.Errorf("%d of %d connections broke", n, len(asking))
	}
	mem, err := memory(p.PID())
	if err != nil {
		return 0, err
	}
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.PID()))
	if err != nil {
		return 0, err
	}
	slices.Sort(took)
	r := newResult("connections", "a new client, %s", name)
	r.add("from dialing to its second answer: p50", "ms", took[len(took)/2]).add("p99", "ms", took[len(took)*99/100]).add("at most", "ms", took[len(took)-1])
	r.add("resident", "MB", mem["VmRSS"]/1e6).add("open files", "", float64(len(files))).add("broker", "% of a core", 100*u.cpu[0]/u.took.Seconds())
	if memoryBefore > 0 {
		r.add("each connection takes", "KiB", (mem["VmRSS"]-memoryBefore)/manyConnections/1024)
	}
	if asking != nil {
		r.add("answers", "a second", answers/u.took.Seconds())
	}
	return mem["VmRSS"], w.b.results.add(u.addOther(r))
}

// greet connects and sends a new client's first requests: ApiVersions and Metadata.
func greet(addr string) error {
	c, err := dialKafkaConn(addr)
	if err != nil {
		return err
	}
	defer c.Close()
	versions := kmsg.NewPtrApiVersionsRequest()
	versions.Version, versions.ClientSoftwareName, versions.ClientSoftwareVersion = 3, "bench", "1"
	if _, err := c.ask(versions); err != nil {
		return err
	}
	meta := kmsg.NewPtrMetadataRequest()
	meta.Version = 9
	_, err = c.ask(meta)
	return err
}
