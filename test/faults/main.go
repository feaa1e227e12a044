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
	"strings"
	"syscall"
	"time"
)

// printedMax bounds how many anomalies are printed; the report has more.
const printedMax = 20

type options struct {
	binary  string
	nodes   int
	time    time.Duration
	seed    uint64
	rate    int
	tables  int
	faults  string
	out     string
	atLimit bool
	soak    bool
	commit  string
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "bin/tidewater", "path of the tidewater binary")
	flag.IntVar(&o.nodes, "nodes", 3, "number of brokers: 1, 3 or 5")
	flag.DurationVar(&o.time, "time", 5*time.Minute, "how long to inject faults")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the fault schedule")
	flag.IntVar(&o.rate, "rate", 200, "records per second for each of the queue workload's three producers")
	flag.IntVar(&o.tables, "tables", 4, "number of tables: those of queue and lists, a busy one, and quiet ones")
	flag.StringVar(&o.faults, "faults", "", "comma-separated faults to inject; empty selects all that fit the cluster")
	flag.StringVar(&o.out, "out", "", "directory for report, history and logs; a new temporary one if empty")
	flag.BoolVar(&o.atLimit, "at-limit", false, "keep all disks at the limit where brokers free segments, and add the outages that meet a lack of space")
	flag.BoolVar(&o.soak, "soak", false, "run the soak: three secured brokers with all features, mostly without faults, and then a restore")
	flag.StringVar(&o.commit, "commit", "unknown", "the commit of the binary, for the soak's report")
	flag.Parse()
	code, err := start(o)
	if err != nil {
		fmt.Fprintln(os.Stderr, "harness:", err)
		code = 1
	}
	os.Exit(code)
}

// start runs the harness in its own namespaces and returns the exit code: 2 if it found anomalies.
func start(o options) (int, error) {
	if os.Geteuid() != 0 {
		return 0, errors.New("must run as root to create network namespaces and mount file systems")
	}
	if os.Getenv(insideEnv) == "" {
		return enter()
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, dir, err := harness(ctx, o)
	if err != nil {
		return 0, err
	}
	fmt.Printf("\n%d records acked, %d polled, %d faults, %d anomalies; report in %s\n",
		r.Acked, r.Polled, len(r.Events), r.anomalies(), filepath.Join(dir, "report.md"))
	for _, said := range r.Said {
		fmt.Println(said)
	}
	for _, a := range r.kinds() {
		fmt.Printf("  %-32s %d\n", a, r.Counts[a])
	}
	if r.anomalies() == 0 {
		return 0, removeData(dir)
	}
	for _, f := range r.Found[:min(len(r.Found), printedMax)] {
		fmt.Println(f)
	}
	return 2, nil
}

// harness starts the cluster, runs clients and faults concurrently, and audits the result. It also
// returns the output directory.
func harness(ctx context.Context, o options) (*result, string, error) {
	dir, err := o.out, error(nil)
	if dir == "" {
		if dir, err = os.MkdirTemp("", "tidewater-harness-"); err != nil {
			return nil, "", err
		}
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, "", err
	}
	hosts := []int{storeHost}
	if o.soak {
		o.nodes, hosts = soakBrokers, append(hosts, replicaHost, sourceHost)
	}
	for id := 1; id <= o.nodes; id++ {
		hosts = append(hosts, brokerHost(id))
	}
	net, err := openNetwork(ctx, hosts)
	if err != nil {
		return nil, "", err
	}
	binary, err := filepath.Abs(o.binary)
	if err != nil {
		return nil, "", err
	}
	c := newCluster(net, binary, dir, o.nodes)
	defer c.close()
	c.prepare(ctx)
	list, err := choose(o, c.cannot)
	if err != nil {
		return nil, "", err
	}
	fmt.Printf("%d brokers and a store, logs in %s\n", o.nodes, dir)
	if o.soak {
		r, err := runSoak(ctx, o, c, list)
		return r, dir, err
	}
	if err := c.open(ctx); err != nil {
		return nil, "", err
	}
	r, err := play(ctx, o, c, list)
	return r, dir, err
}

// choose returns the faults of this run, and prints those that the machine cannot inject.
func choose(o options, cannot map[string]string) ([]fault, error) {
	var list []fault
	var names []string
	for _, f := range faults() {
		names = append(names, f.name)
		why, not := cannot[f.name]
		switch {
		case o.nodes < f.nodes || o.faults != "" && !slices.Contains(strings.Split(o.faults, ","), f.name):
		case o.faults == "" && !o.atLimit && (f.name == faultOutageAtLimit || f.name == faultOutageFull):
		case not:
			fmt.Printf("left out: %s: %s\n", f.name, why)
		default:
			list = append(list, f)
		}
	}
	if len(list) == 0 {
		return nil, fmt.Errorf("no fault of %q fits %d brokers; there are: %s", o.faults, o.nodes, strings.Join(names, ", "))
	}
	return list, nil
}
