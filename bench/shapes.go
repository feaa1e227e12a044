package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// shape is one cell of the command shapes.
type shape struct {
	partitions int
	mbps       float64
	// hot gives partition 0 nine tenths of the records.
	hot bool
	// brokers is 1 or 3, and also the replication factor.
	brokers int
	// duration is that of the measured load; 0 is the flag -seconds.
	duration time.Duration
	// outage is how long the bucket is away before the load is measured.
	outage time.Duration
	// expiring lets retention delete records, so that the bucket stays small.
	expiring bool
}

// longShapes run only if -only names them. They measure neither history nor tables.
var longShapes = []struct {
	name string
	shape
}{
	{"long", shape{partitions: 500, mbps: 5, brokers: 1, duration: 45 * time.Minute, expiring: true}},
	{"quiet", shape{partitions: 1, mbps: 0.04, brokers: 1, duration: 23 * time.Minute}},
	{"three", shape{partitions: 500, mbps: 10, brokers: 3, duration: 10 * time.Minute, expiring: true}},
	{"outage", shape{partitions: 24, mbps: 10, brokers: 1, duration: time.Minute, outage: 5 * time.Minute}},
	{"outage-wide", shape{partitions: 500, mbps: 10, brokers: 1, duration: time.Minute, outage: 5 * time.Minute}},
	{"cost", shape{partitions: 100, mbps: 20, brokers: 1, duration: 7 * time.Minute}},
}

// shapesCommand measures the promises of the bucket on the far store, for many numbers of
// partitions and rates. A cell is named like 500x5 or 500x5-hot: partitions and MB/s.
func shapesCommand(ctx context.Context, args []string) error {
	b := &bench{}
	for _, partitions := range []int{1, 24, 500, 3000} {
		for _, mbps := range []float64{0.1, 5, 30} {
			s, name := shape{partitions: partitions, mbps: mbps, brokers: 1}, fmt.Sprintf("%dx%g", partitions, mbps)
			b.figures = append(b.figures, s.figure(name, "even"))
			if s.hot = true; partitions > 1 {
				b.figures = append(b.figures, s.figure(name+"-hot", "hot"))
			}
		}
	}
	for _, s := range longShapes {
		b.figures = append(b.figures, s.figure(s.name))
	}
	var only string
	f := flag.NewFlagSet("bench shapes", flag.ExitOnError)
	f.StringVar(&b.binary, "binary", "bin/tidewater", "the tidewater binary")
	f.StringVar(&only, "only", "even,hot", "comma-separated cells or groups of cells to run")
	f.IntVar(&b.seconds, "seconds", 45, "duration of the load in each cell; its table gets half of that")
	f.StringVar(&b.out, "out", filepath.Join("bench", "results", time.Now().UTC().Format("2006-01-02")+"-shapes"), "directory for the results")
	f.StringVar(&b.dir, "dir", os.TempDir(), "directory for the brokers' data, on the disk to measure")
	f.StringVar(&b.memoryDir, "memory-dir", "/dev/shm", "directory for the store's files; needs 6 GB, and 20 GB for the cell cost")
	if err := f.Parse(args); err != nil {
		return err
	}
	return b.run(ctx, only)
}

// figure returns the cell as a figure. If a step fails, the result has the figures before it.
func (s shape) figure(names ...string) figure {
	return figure{names, onTestbed(func(ctx context.Context, w *testbed) error {
		c := &shapeCell{testbed: w, shape: s, result: newResult("shapes", "%s", names[0])}
		err := c.run(ctx)
		if err != nil {
			c.result.aim(false, "all steps end: %.200s", strings.ReplaceAll(err.Error(), "\n", "; "))
		}
		return errors.Join(err, w.b.results.add(c.result))
	})}
}
