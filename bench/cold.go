package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/objstore"
)

const (
	coldTopic = "cold"
	// coldBytesPerSecond times -seconds is the size of the data set: 2 GiB in a full run.
	coldBytesPerSecond = 2 << 30 / 60
	// coldSegmentMs makes the broker seal the last segment soon after the load ends.
	coldSegmentMs = "2000"
	tierTimeout   = 3 * time.Minute
	// The GET sizes of the raw loop, which is the baseline for Fetch. The broker's remote reader
	// starts with 1 MiB and requests more at a time for a sequential consumer.
	chunkBytes, aheadBytes = 1 << 20, 8 << 20
)

// coldAndRestore runs the figures cold and restore on one data set that exists only in the bucket.
func coldAndRestore(ctx context.Context, w *testbed) error {
	store, p, k, err := w.tiered(ctx)
	if err != nil {
		return err
	}
	defer k.Close()
	if err := w.fillBucket(ctx, k); err != nil {
		return err
	}
	if w.b.wants("cold") {
		if err := w.coldCases(ctx, p, store); err != nil {
			return err
		}
	}
	if w.b.wants("restore") {
		return w.restore(ctx, p)
	}
	return nil
}

// fillBucket produces the data set, and waits until it is in the bucket and deleted from the disk.
func (w *testbed) fillBucket(ctx context.Context, k *kgo.Client) error {
	if err := launch.CreateTopic(ctx, k, coldTopic, 1, "retention.ms", "-1", "remote.storage.enable", "true",
		"segment.bytes", "134217728", "segment.ms", coldSegmentMs); err != nil {
		return err
	}
	bytes := int64(min(w.b.seconds, 60)) * coldBytesPerSecond
	l, err := w.produce(ctx, load{topic: coldTopic, batchBytes: 128 << 10, limit: 2 * time.Minute, bytesMax: bytes})
	if err != nil {
		return err
	}
	at := time.Now()
	if err := waitTiered(ctx, k, coldTopic, tierTimeout); err != nil {
		return err
	}
	say("cold: %.0f MB produced in %.1f s, in the bucket %.1f s later", l.mb(), l.took.Seconds(), time.Since(at).Seconds())
	if err := launch.AlterTopic(ctx, k, coldTopic, "local.retention.ms", "1"); err != nil {
		return err
	}
	return waitTrimmed(ctx, k, coldTopic, tierTimeout)
}

// rawSizes returns the GET sizes that Fetch is compared with.
func rawSizes() []int64 { return []int64{chunkBytes, aheadBytes} }

// coldCases reads the same bytes with raw GETs, with Fetch, and with raw GETs again. The second raw
// loop shows whether the machine's speed changed in the meantime.
func (w *testbed) coldCases(ctx context.Context, p, store *run.Process) error {
	raw := map[int64][]float64{} // MB/s by size of the GETs
	if err := w.rawLoops(ctx, store, raw); err != nil {
		return err
	}
	r, u, before, after, err := w.readAll(ctx, coldTopic, p, store)
	if err != nil {
		return err
	}
	if err := w.rawLoops(ctx, store, raw); err != nil {
		return err
	}
	mb := float64(r.Bytes()) / 1e6
	mbps := mb / u.took.Seconds()
	out := newResult("cold", "1 partition, %.0f MB by Fetch, nothing of it on the broker's disk", mb)
	out.add("", "MB/s", mbps)
	for _, size := range rawSizes() {
		out.add(fmt.Sprintf("of the raw loop of %d MiB GETs", size>>20), "%", 100*mbps/mean(raw[size]))
	}
	out.add("broker", "CPU-s per GB", 1000*u.cpu[0]/mb)
	out.add("store", "CPU-s per GB", 1000*u.cpu[1]/mb)
	out.add("reader", "CPU-s per GB", 1000*u.own/mb)
	addSources(out, before, after)
	return w.b.results.add(u.addOther(out))
}

// rawLoops reads all segment objects of the topic with sequential GETs, once for each GET size. It
// appends the throughput to mbps.
func (w *testbed) rawLoops(ctx context.Context, store *run.Process, mbps map[int64][]float64) error {
	s, err := w.openBucket()
	if err != nil {
		return err
	}
	objects, err := segmentObjects(ctx, s, "", coldTopic)
	if err != nil {
		return err
	}
	for _, size := range rawSizes() {
		m := startMeter(store)
		var bytes int64
		for _, o := range objects {
			n, err := getAll(ctx, s, o, size)
			if err != nil {
				return err
			}
			bytes += n
		}
		u := m.stop()
		mb := float64(bytes) / 1e6
		mbps[size] = append(mbps[size], mb/u.took.Seconds())
		r := newResult("cold", "raw loop of %d MiB GETs, %.0f MB in %d objects", size>>20, mb, len(objects))
		r.add("", "MB/s", mb/u.took.Seconds()).add("store", "CPU-s per GB", 1000*u.cpu[0]/mb).add("reader", "CPU-s per GB", 1000*u.own/mb)
		if err := w.b.results.add(u.addOther(r)); err != nil {
			return err
		}
	}
	return nil
}

func getAll(ctx context.Context, s objstore.Store, o objstore.Info, size int64) (int64, error) {
	var bytes int64
	for at := int64(0); at < o.Size; at += size {
		body, err := s.Get(ctx, o.Key, at, min(size, o.Size-at))
		if err != nil {
			return 0, err
		}
		bytes += int64(len(body))
	}
	return bytes, nil
}

// openBucket returns the broker's own S3 client, with credentials that may only read.
func (w *testbed) openBucket() (*objstore.S3, error) {
	return objstore.OpenS3(objstore.Config{Endpoint: "http://" + w.endpoint, Region: s3.Region,
		Bucket: s3.Bucket, AccessKey: launch.ReadOnlyKey, SecretKey: launch.SecretKey})
}

// segmentObjects lists a topic's segments under a prefix in the order of their keys, which is the
// order of their offsets.
func segmentObjects(ctx context.Context, s objstore.Store, prefix, topic string) ([]objstore.Info, error) {
	var out []objstore.Info
	for after := ""; ; {
		page, err := s.List(ctx, prefix, after, 1000)
		if err != nil {
			return nil, err
		}
		for _, o := range page.Objects {
			after = o.Key
			if strings.HasSuffix(o.Key, ".segment") && strings.Contains(o.Key, "/"+topic+"~") {
				out = append(out, o)
			}
		}
		if !page.More {
			return out, nil
		}
	}
}

func mean(numbers []float64) float64 {
	var sum float64
	for _, n := range numbers {
		sum += n
	}
	return sum / float64(len(numbers))
}
