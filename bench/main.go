// Command bench measures one Tidewater broker with default settings on this machine. It measures
// from outside the process, and runs the broker as a user would.
//
// It starts the tidewater binary on free loopback ports. If a benchmark needs a bucket, the
// development store runs as a separate process. bench generates load with franz-go, and reads the
// broker's CPU time (user and system) and resident memory from /proc. The load and the broker share
// the machine's cores, so results also show the CPU use of the load generator and of all other
// processes.
//
// A figure is one benchmark, which answers one question. Select figures with -only:
//
//	produce    How many MB/s of 1 KiB records are acked (acks=all, durable), and
//	           what does a GB cost the broker in CPU seconds? 1 and 16 partitions,
//	           batches of 128 and 16 KiB. A run ends when all bytes are in segments.
//	fetch      The same questions for reading those records back from offset 0.
//	start      How long from the start of the process to the first acked record?
//	idle       How much memory and CPU does an idle broker use?
//	partitions What do 10,000 partitions cost to create, when idle, at a restart and under load?
//	connections What do 10,000 connections cost, and do they slow down a new client?
//	groups     How long do 1,000 groups of 10 members take to rebalance, all at once?
//	translate  How many MB/s and records/s become table rows, per core?
//	transforms What does a transform cost per record, and how soon is its output there, next to a
//	           client that does the same? It includes runaways.
//	runaways   Does endless looping, recursion, allocation or output of a transform slow producers?
//	policies   How many records per CPU-second does the broker take with rules, and with masks?
//	proxy      How many records per CPU-second does the broker take and serve over HTTP?
//	tables     What do 100 and 1,000 quiet tables cost, next to the same topics without tables?
//	elsewhere  What do 1,000 external or published tables cost, also while their catalog is away?
//	requests   What do the requests of a busy broker to the store cost?
//	uploads    How many bytes and requests go to the store, and how many bytes are read from the
//	           disk, for each byte produced?
//	cold       How fast is a Fetch of bytes that are only in the bucket, against a
//	           loop of ranged GETs on the same bytes?
//	lag        How long after its ack does a consumer on a read replica see a record?
//	restore    How long from a lost disk to the first fetch, with the data set of cold?
//	endless    How full does a small disk get while an endless topic takes many times its size,
//	           and does any produce fail? endless-limited asks the same with slow uploads.
//
// bench writes a description of the machine, the result table, each result and its raw samples to
// -out. Command: go run ./bench -binary bin/tidewater [-only a,b] [-seconds 60]. Payloads are
// pseudo-random with a fixed seed. Every loop has a time limit. The data is in a temporary
// directory that is removed at the end.
//
// The command go run ./bench kafka compares Tidewater with Apache Kafka in one run on one machine,
// first with one broker and then with three. See kafka.go. The command go run ./bench bucket
// measures cold reads, restores and promotes against their bounds. See bucket.go. The command
// go run ./bench shapes does that for many numbers of partitions and rates. The command
// go run ./bench link measures cluster links next to MirrorMaker 2. The command
// go run ./bench turns repeats any of these, also with an earlier binary, and reports medians.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"tidewater/bench/generator"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	command := ""
	if len(os.Args) > 1 {
		command = os.Args[1]
	}
	var err error
	switch command {
	case "kafka":
		err = kafkaCommand(ctx, os.Args[2:])
	case "lakehouse":
		err = lakehouseCommand(ctx, os.Args[2:])
	case "bucket":
		err = bucketCommand(ctx, os.Args[2:])
	case "shapes":
		err = shapesCommand(ctx, os.Args[2:])
	case "link":
		err = linkCommand(ctx, os.Args[2:])
	case "turns":
		err = turnsCommand(ctx, os.Args[2:])
	case generateCommand:
		err = generator.Main(ctx, os.Stdin, os.Stdout)
	default:
		err = figuresCommand(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func figuresCommand(ctx context.Context) error {
	b := &bench{figures: figures(), tableCounts: []int{100, 1000}}
	var only string
	flag.StringVar(&b.binary, "binary", "bin/tidewater", "the tidewater binary")
	flag.StringVar(&only, "only", "", "comma-separated benchmarks to run; empty runs all")
	flag.IntVar(&b.seconds, "seconds", 60, "duration of each produce run and of the lag run; below 60 is for debugging only")
	flag.StringVar(&b.out, "out", filepath.Join("bench", "results", time.Now().UTC().Format("2006-01-02")), "directory for the results")
	flag.StringVar(&b.dir, "dir", os.TempDir(), "directory for the data, on the disk to measure")
	flag.StringVar(&b.memoryDir, "memory-dir", "/dev/shm", "directory in memory for the store's files in the figure tables")
	flag.Func("tables", "number of topics in the figure tables (default 100, then 1000)", func(text string) error {
		count, err := strconv.Atoi(text)
		if err != nil || count < 1 {
			return errors.New("want 1 or more")
		}
		b.tableCounts = []int{count}
		return nil
	})
	flag.IntVar(&b.tableHistory, "table-history", 100, "least commits of each table before the figure tables measures; a day has 100")
	flag.BoolVar(&b.tableUpserts, "table-upserts", false, "the tables of the figure tables have one row for each of 100 keys")
	flag.BoolVar(&b.quick, "quick", false, "runs of 6 s, 20 tables and a tenth of the upserts, for development; overrides those flags")
	if flag.Parse(); b.quick {
		b.seconds, b.tableCounts, b.tableHistory = 6, []int{20}, 1
	}
	return b.run(ctx, only)
}

// bench holds the settings and results that all figures share.
type bench struct {
	binary, out, dir string
	seconds          int
	only             []string
	figures          []figure // those that -only selects from
	tableCounts      []int    // the numbers of topics in the figure tables
	tableHistory     int      // the commits of each table before that figure
	tableUpserts     bool     // its tables have one row per key
	quick            bool     // see scaled
	memoryDir        string   // a directory in memory, for the store's files
	results          *results
}

// figure is one benchmark. Any of its names selects it in -only.
type figure struct {
	names []string
	make  func(context.Context, *bench) error
}

func figures() []figure {
	return []figure{
		{[]string{"idle"}, onTestbed(idle)},
		{[]string{"start"}, start},
		{[]string{"partitions"}, onTestbed(manyTopics)},
		{[]string{"connections"}, onTestbed(connections)},
		{[]string{"groups"}, groups},
		{[]string{"transforms", "runaways"}, transforms},
		{[]string{"produce", "fetch"}, produceAndFetch},
		{[]string{"translate"}, translate},
		{[]string{"upserts"}, upserts},
		{[]string{"policies"}, onTestbed(policies)},
		{[]string{"proxy"}, onTestbed(httpProxy)},
		{[]string{"tables"}, manyTables},
		{[]string{"elsewhere", "elsewhere-own", "elsewhere-external", "elsewhere-published"}, tablesElsewhere},
		{[]string{"busy-table"}, busyTable},
		{[]string{"table-backlog"}, tableBacklog},
		{[]string{"requests"}, busyRequests},
		{[]string{"uploads"}, uploads},
		{[]string{"cold", "restore"}, onTestbed(coldAndRestore)},
		{[]string{"lag"}, onTestbed(lag)},
		{[]string{"endless"}, endless},
		{[]string{"endless-limited"}, endlessLimited},
	}
}

// wants reports whether -only selects a figure.
func (b *bench) wants(name string) bool { return len(b.only) == 0 || slices.Contains(b.only, name) }

func (b *bench) run(ctx context.Context, only string) error {
	if err := b.choose(only); err != nil {
		return err
	}
	var err error
	if b.binary, err = filepath.Abs(b.binary); err != nil {
		return err
	}
	facts, err := readMachineInfo(ctx, b.binary, b.dir)
	if err != nil {
		return err
	}
	if b.results, err = openResults(b.out, facts); err != nil {
		return err
	}
	var failed []error
	for _, f := range b.figures {
		if !slices.ContainsFunc(f.names, b.wants) || ctx.Err() != nil {
			continue
		}
		if err := f.make(ctx, b); err != nil {
			err = fmt.Errorf("%s: %w", strings.Join(f.names, ", "), err)
			fmt.Fprintln(os.Stderr, "bench:", err)
			failed = append(failed, err)
		}
	}
	return errors.Join(append(failed, ctx.Err(), b.results.close(b.results.table()))...)
}

func (b *bench) choose(only string) error {
	var known []string
	for _, f := range b.figures {
		known = append(known, f.names...)
	}
	if b.seconds < 1 {
		return errors.New("-seconds: want 1 or more")
	}
	if only == "" {
		return nil
	}
	b.only = strings.Split(only, ",")
	for _, name := range b.only {
		if !slices.Contains(known, name) {
			return fmt.Errorf("-only: no figure %q; there are %s", name, strings.Join(known, ", "))
		}
	}
	return nil
}

func (b *bench) runFor() time.Duration { return time.Duration(b.seconds) * time.Second }

func say(format string, args ...any) {
	fmt.Printf(time.Now().Format("15:04:05")+" "+format+"\n", args...)
}
