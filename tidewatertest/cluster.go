package tidewatertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"github.com/spf13/pflag"

	"tidewater/console/filter"
	"tidewater/iceberg/worker"
	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/devenv/secretfile"
	"tidewater/server"
	"tidewater/transform/guest"
)

const (
	anyPort = "127.0.0.1:0"
	// memoryBytes limits each broker. It has room for a few transforms.
	memoryBytes = 2 << 30
)

var mainCalled bool

// Main must be the first call in TestMain. A broker runs tables, transforms and the console's
// filters in child processes, for which it starts the test binary again. In such a child, Main does
// that work and exits. Otherwise it returns at once.
func Main() {
	filter.Main()
	guest.Main()
	worker.Main()
	mainCalled = true
}

// An Option changes what Start starts.
type Option func(*options)

type options struct {
	brokers  int
	settings []setting
}

type setting struct{ name, value string }

// Brokers sets the number of brokers. The default is 1. Three survive the stop of one.
func Brokers(count int) Option { return func(o *options) { o.brokers = count } }

// Setting changes a setting of each broker. Name and value are those of a flag of
// "tidewater broker", such as "default-partitions" and "4". Start reads neither tidewater.yaml nor
// TIDEWATER_ variables. With the setting "bucket", Start creates no bucket of its own.
func Setting(name, value string) Option {
	return func(o *options) { o.settings = append(o.settings, setting{name, value}) }
}

// Cluster is a running Tidewater.
type Cluster struct {
	// Brokers have the ids 1, 2 and so on. All serve the same topics, catalog and registry.
	Brokers []*Broker
	// Bucket has the tiered topics and the tables. It is zero with the setting "bucket".
	Bucket Bucket
}

// Bucket has what an S3 client needs. The client must use path-style addresses.
type Bucket struct {
	Endpoint             string // such as http://127.0.0.1:40123
	Region, Name         string
	AccessKey, SecretKey string
}

// Start starts a cluster, and returns when all brokers serve clients. It fails the test if they
// cannot start, or if TestMain has not called [Main].
//
// As in "tidewater dev", clients may create topics at their first use, and a new consumer group
// does not wait for more members.
func Start(t testing.TB, opts ...Option) *Cluster {
	t.Helper()
	o := options{brokers: 1}
	for _, apply := range opts {
		apply(&o)
	}
	c, err := start(t, o)
	if err != nil {
		t.Fatalf("tidewatertest: %v", err)
	}
	return c
}

// KafkaAddrs returns the bootstrap addresses for a Kafka client.
func (c *Cluster) KafkaAddrs() []string {
	var addrs []string
	for _, b := range c.Brokers {
		addrs = append(addrs, b.KafkaAddr())
	}
	return addrs
}

func start(t testing.TB, o options) (*Cluster, error) {
	if !mainCalled {
		return nil, errors.New("brokers cannot start their child processes; add this to the package's tests: " +
			"func TestMain(m *testing.M) { tidewatertest.Main(); m.Run() }")
	}
	if o.brokers < 1 {
		return nil, fmt.Errorf("%d brokers: want at least 1", o.brokers)
	}
	c := &Cluster{}
	shared, err := c.configure(t, o.settings)
	if err != nil {
		return nil, err
	}
	if err := c.addBrokers(t, shared, o.brokers); err != nil {
		return nil, err
	}
	// The brokers of a new cluster wait for each other. If one fails, the others stop waiting.
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	var opening sync.WaitGroup
	for _, b := range c.Brokers {
		opening.Go(func() {
			if err := b.open(ctx); err != nil {
				cancel(err)
			}
		})
	}
	opening.Wait()
	return c, context.Cause(ctx)
}

// configure returns the settings that all brokers share, and starts the bucket.
func (c *Cluster) configure(t testing.TB, settings []setting) (server.Config, error) {
	cfg := server.Default()
	cfg.DataDir, cfg.KafkaAddr = "", "" // addBrokers chooses them
	cfg.AdminAddr, cfg.CatalogAddr, cfg.RegistryAddr, cfg.ProxyAddr = anyPort, anyPort, anyPort, anyPort
	cfg.AutoCreateTopics, cfg.GroupInitialDelay, cfg.Memory = true, 0, memoryBytes
	dir := t.TempDir()
	cfg.PolicyKeyFile, cfg.LinkKeysFile = filepath.Join(dir, "policy-keys"), filepath.Join(dir, "link-keys.yaml")
	if err := secretfile.Ensure(cfg.PolicyKeyFile); err != nil {
		return cfg, err
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	cfg.Flags(flags)
	for _, s := range settings {
		if s.name == "node-id" || s.name == "seeds" || s.name == "rpc-addr" {
			return cfg, fmt.Errorf("setting %s: Start chooses it; use the option Brokers", s.name)
		}
		if err := flags.Set(s.name, s.value); err != nil {
			return cfg, fmt.Errorf("setting %s: %w; docs/reference/settings.md lists the settings", s.name, err)
		}
	}
	if flags.Changed("bucket") {
		return cfg, nil
	}
	store, err := s3.Open(s3.Config{Dir: filepath.Join(dir, "bucket"), Addr: anyPort, NoSync: true,
		AccessKey: cfg.BucketAccessKey, SecretKey: cfg.BucketSecretKey})
	if err != nil {
		return cfg, fmt.Errorf("start the bucket: %w", err)
	}
	t.Cleanup(func() { _ = store.Close() }) // its folder is removed next
	c.Bucket = Bucket{Endpoint: store.Endpoint(), Region: s3.Region, Name: s3.Bucket, AccessKey: store.AccessKey(), SecretKey: store.SecretKey()}
	cfg.Bucket = fmt.Sprintf("s3://%s?endpoint=%s&region=%s", s3.Bucket, store.Endpoint(), s3.Region)
	cfg.BucketAccessKey, cfg.BucketSecretKey = store.AccessKey(), store.SecretKey()
	if cfg.CatalogAccessKey == "" {
		cfg.CatalogAccessKey, cfg.CatalogSecretKey = store.AccessKey(), store.SecretKey() // engines get them from the catalog
	}
	return cfg, nil
}

// addBrokers gives each broker an id, a directory, and ports that stay free while it is stopped.
func (c *Cluster) addBrokers(t testing.TB, shared server.Config, count int) error {
	if count > 1 {
		shared.Seeds = make([]string, count)
	}
	for i := range shared.Seeds {
		if err := run.FreeAddrs(&shared.Seeds[i]); err != nil {
			return err
		}
	}
	for i := range count {
		cfg := shared
		cfg.NodeID, cfg.DataDir = int32(i+1), cmp.Or(cfg.DataDir, t.TempDir())
		if count > 1 {
			cfg.RPCAddr = cfg.Seeds[i]
		}
		if cfg.KafkaAddr == "" {
			if err := run.FreeAddrs(&cfg.KafkaAddr); err != nil {
				return err
			}
		}
		c.Brokers = append(c.Brokers, &Broker{t: t, cfg: cfg})
	}
	t.Cleanup(c.stop)
	return nil
}

func (c *Cluster) stop() {
	var stopping sync.WaitGroup
	for _, b := range c.Brokers {
		stopping.Go(b.Stop)
	}
	stopping.Wait()
	for _, b := range c.Brokers {
		b.showLogIfFailed()
	}
}
