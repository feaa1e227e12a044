// Package launch starts the development store and brokers as processes, for the demo, the
// benchmarks and the test suites. It knows their command lines, and how to tell that they serve.
// It also sets up their topics and reads their metrics. Package run knows processes in general.
//
//	l := launch.New("bin/tidewater", dir, time.Minute)
//	defer l.Stop(syscall.SIGTERM, time.Minute)
//	_, err := l.StartStore(ctx, filepath.Join(dir, "bucket"), store)
//	...
//	p, err := l.StartBroker(ctx, "one", launch.Broker{Command: "broker", ..., Flags: launch.BucketFlags(launch.BucketURL(store, ""))})
//
// A caller that wraps the command, for a network namespace or a small disk, uses StoreArgs and
// Broker.Args. One goroutine uses a Launcher.
package launch

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
)

// The default credentials of the development store. Both access keys have the same secret.
const (
	AccessKey   = "tidewater"
	ReadOnlyKey = s3.ReadOnlyKey
	SecretKey   = "tidewater"
)

// metadataTimeout limits one request of AllServe.
const metadataTimeout = 5 * time.Second

// BucketURL returns the bucket of the development store at addr. prefix is empty or begins with a
// slash.
func BucketURL(addr, prefix string) string {
	return fmt.Sprintf("s3://%s%s?endpoint=http://%s&region=%s", s3.Bucket, prefix, addr, s3.Region)
}

// BucketFlags returns the flags for a bucket of the development store, with all rights.
func BucketFlags(url string) []string { return BucketFlagsAs(url, AccessKey) }

// BucketFlagsAs is BucketFlags with a chosen access key.
func BucketFlagsAs(url, accessKey string) []string {
	return []string{"--bucket", url, "--bucket-access-key", accessKey, "--bucket-secret-key", SecretKey}
}

// StoreArgs returns the arguments that run the development store.
func StoreArgs(dir, addr string, flags ...string) []string {
	return append([]string{"s3", "--data-dir", dir, "--addr", addr}, flags...)
}

// Broker is the command line of a broker.
type Broker struct {
	Command string // broker, replica or dev
	DataDir string
	// Kafka, Admin and Catalog are addresses. An empty one turns its listener off, so a broker never
	// takes a default port.
	Kafka, Admin, Catalog string
	// ID, RPC and Seeds are for a cluster. A zero value leaves the flag out.
	ID    int
	RPC   string
	Seeds []string
	Flags []string // all others
}

// Args returns the arguments that run the broker.
func (b Broker) Args() []string { return append([]string{b.Command}, b.Settings()...) }

// Settings returns the broker's flags, which commands such as `replica failback` take too.
func (b Broker) Settings() []string {
	flags := []string{"--data-dir", b.DataDir, "--kafka-addr", b.Kafka, "--admin-addr", b.Admin, "--catalog-addr", b.Catalog}
	if !slices.Contains(b.Flags, "--memory") {
		flags = append(flags, "--memory", "1GiB") // results must not depend on the size of the machine
	}
	if b.ID != 0 {
		flags = append(flags, "--node-id", strconv.Itoa(b.ID))
	}
	if b.RPC != "" {
		flags = append(flags, "--rpc-addr", b.RPC)
	}
	if len(b.Seeds) > 0 {
		flags = append(flags, "--seeds", strings.Join(b.Seeds, ","))
	}
	return append(flags, b.Flags...)
}

// With returns the broker with further flags.
func (b Broker) With(flags ...string) Broker {
	b.Flags = slices.Concat(b.Flags, flags)
	return b
}

// Launcher starts processes of one binary. Its Group has their logs, and ends them.
type Launcher struct {
	run.Group
	Binary string
	// WorkDir is the working directory of the processes. Empty is that of the caller.
	WorkDir string
	// ReadyMax limits how long a process may take until it serves.
	ReadyMax time.Duration
}

// New returns a launcher whose logs are in dir.
func New(binary, dir string, readyMax time.Duration) *Launcher {
	return &Launcher{Group: run.Group{Dir: dir}, Binary: binary, ReadyMax: readyMax}
}

// Start starts any command in WorkDir, and does not wait for it.
func (l *Launcher) Start(name string, cmd *exec.Cmd) (*run.Process, error) {
	cmd.Dir = l.WorkDir
	return l.Group.Start(name, cmd)
}

// Spawn starts a broker, and does not wait for it. The brokers of a cluster become ready only when
// a majority runs.
func (l *Launcher) Spawn(name string, b Broker) (*run.Process, error) {
	return l.Start(name, exec.Command(l.Binary, b.Args()...))
}

// StartBroker starts a broker, and waits until its admin address reports that it is ready.
func (l *Launcher) StartBroker(ctx context.Context, name string, b Broker) (*run.Process, error) {
	p, err := l.Spawn(name, b)
	if err != nil {
		return nil, err
	}
	return p, p.Ready(ctx, b.Admin, l.ReadyMax)
}

// StartStore starts the development store with its files in dir, and waits until it listens.
func (l *Launcher) StartStore(ctx context.Context, dir, addr string, flags ...string) (*run.Process, error) {
	p, err := l.Start("store", exec.Command(l.Binary, StoreArgs(dir, addr, flags...)...))
	if err != nil {
		return nil, err
	}
	return p, p.Listening(ctx, addr, l.ReadyMax)
}

// AllServe reports whether each of the brokers lists all of them in its metadata. It works for
// Apache Kafka too.
func AllServe(ctx context.Context, brokers []string) bool {
	return !slices.ContainsFunc(brokers, func(addr string) bool { return !run.Listens(addr) || listedBy(ctx, addr) != len(brokers) })
}

// listedBy returns how many brokers a broker lists, 0 if it does not answer yet.
func listedBy(ctx context.Context, addr string) int {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	k, err := kgo.NewClient(kgo.SeedBrokers(addr))
	if err != nil {
		return 0
	}
	defer k.Close()
	meta, err := kadm.NewClient(k).BrokerMetadata(ctx)
	if err != nil {
		return 0
	}
	return len(meta.Brokers)
}
