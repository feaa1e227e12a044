package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"tidewater/broker/bucket"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/devenv/container"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/devenv/secretfile"
	"tidewater/internal/observe/loglevel"
	"tidewater/server"
)

const (
	devSecret = "tidewater" // of both development keys; outside the image, the store listens on loopback
	// devMemory is small, because the machine has other work. It has room for a few transforms.
	devMemory = 2 << 30
	// devRegistry is the address at which serializers look for a schema registry. Other programs use
	// this port, too. If it is in use, and no flag asks for a registry, dev starts without one.
	devRegistry = "127.0.0.1:8081"
	// devProxy is the port of Confluent's REST Proxy. If it is in use, the same holds. With --nodes,
	// the second broker's registry has that port, so the proxies begin at devNodesProxy.
	devProxy, devNodesProxy = "127.0.0.1:8082", "127.0.0.1:8092"
)

func devDefaults() server.Config {
	cfg := server.Default()
	cfg.DataDir = "tidewater-data"
	cfg.AutoCreateTopics, cfg.Memory = true, devMemory
	cfg.RegistryAddr, cfg.ProxyAddr = devRegistry, devProxy
	cfg.BucketAccessKey, cfg.BucketSecretKey = devSecret, devSecret
	cfg.Build = buildName()
	cfg.CatalogAccessKey, cfg.CatalogSecretKey = devSecret, devSecret // engines may write their own tables
	cfg.GroupInitialDelay = 0
	for _, addr := range clientAddrs(&cfg) {
		*addr = container.Listen(*addr)
	}
	return cfg
}

func devCommand() *cobra.Command {
	cfg := devDefaults()
	var s3Addr, file string
	nodes, temporary := 1, false
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a broker, a bucket, a catalog and a schema registry on this machine, for development",
		Long: `Run a complete development environment in one process, on loopback: a broker for any Kafka
client, an S3 store with a bucket, an Iceberg REST catalog, a schema registry and an HTTP proxy.
Topics are created at their first use. Data stays in --data-dir. Stop it with Ctrl-C; even
kill -9 loses no acked record.
With --nodes each broker is a process of its own. These brokers form a separate cluster: they
do not see the topics of a 'tidewater dev' without --nodes, which keeps its data.
--temporary is for tests. It takes its settings only from flags, so that no file or variable
leads it to real data. --format json prints one line with the addresses when all is ready.`,
		Example: `  tidewater dev
  tidewater dev --data-dir /tmp/tw --kafka-addr 127.0.0.1:19092
  tidewater dev --nodes 3
  tidewater dev --temporary --format json
  tidewater dev --bucket 's3://tidewater?endpoint=http://127.0.0.1:9000&region=us-east-1'`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if !temporary {
				if err := fillConfig(c, file); err != nil {
					return err
				}
				if temporary {
					return usageError{errors.New("temporary: set it on the command line, not in a file or a variable")}
				}
			}
			if nodes != 1 && nodes != 3 && nodes != 5 {
				return usageError{fmt.Errorf("--nodes %d: want 1, 3 or 5", nodes)}
			}
			dropDevKeys(&cfg)
			if temporary {
				if err := useFreePorts(c, nodes); err != nil {
					return err
				}
				return runTemporary(c, cfg, s3Addr, nodes)
			}
			cfg.RegistryIfFree = cfg.RegistryIfFree || !c.Flags().Changed("registry-addr")
			if !c.Flags().Changed("proxy-addr") {
				if cfg.ProxyIfFree = true; nodes > 1 && cfg.ProxyAddr == container.Listen(devProxy) {
					cfg.ProxyAddr = container.Listen(devNodesProxy)
				}
			}
			return runDev(c, cfg, s3Addr, nodes)
		},
	}
	addSettings(c, &cfg, "data-dir", "bucket", "kafka-addr", "kafka-advertised", "admin-addr", "catalog-addr", "registry-addr", "proxy-addr", "memory")
	c.Flags().IntVar(&nodes, "nodes", nodes, "number of broker processes: 1, 3 or 5; ports count up from the first broker's")
	c.Flags().StringVar(&s3Addr, "s3-addr", container.Listen("127.0.0.1:9000"),
		"listen address of the development object store, host:port; unused with --bucket")
	c.Flags().StringVar(&file, "config", "", "configuration file; "+configFile+" if there is one")
	c.Flags().BoolVar(&temporary, "temporary", false, "use free ports and a new folder, and remove that folder at the end")
	for _, other := range []string{"data-dir", "more-data-dirs", "config"} {
		c.MarkFlagsMutuallyExclusive("temporary", other)
	}
	return c
}

func runDev(c *cobra.Command, cfg server.Config, s3Addr string, nodes int) error {
	single := cfg
	single.Seeds, single.RPCAddr = nil, ""
	if nodes == 1 {
		cfg = single // a cluster of one broker, whatever a file says
	}
	// What is between brokers is judged once each has its addresses and certificates.
	if err := single.Validate(); err != nil {
		return usageError{err}
	}
	// The store and the settings of the brokers are written to the directory before a broker opens it.
	if err := datadir.CheckLevels(cfg.DataDir, filepath.Join(cfg.DataDir, "node"), filepath.Join(cfg.DataDir, "node-1")); err != nil {
		return err
	}
	begin := time.Now()
	if cfg.PolicyKeyFile == "" {
		cfg.PolicyKeyFile = filepath.Join(cfg.DataDir, "policy-keys")
		if err := secretfile.Ensure(cfg.PolicyKeyFile); err != nil {
			return err
		}
	}
	dir, nodeDir := cfg.DataDir, cfg.DataDir
	if cfg.Bucket == "" {
		store, err := s3.Open(s3.Config{Dir: filepath.Join(cfg.DataDir, "bucket"), Addr: s3Addr,
			AccessKey: cfg.BucketAccessKey, SecretKey: cfg.BucketSecretKey, Hosts: cfg.HTTPHosts})
		if err != nil {
			return storeHint(err, "--s3-addr")
		}
		defer store.Close()
		endpoint := "http://" + container.Published(store.Addr())
		cfg.Bucket = fmt.Sprintf("s3://%s?endpoint=%s&region=%s", s3.Bucket, endpoint, s3.Region)
		if container.Open(s3Addr) {
			cfg.CatalogS3Endpoint = cmp.Or(cfg.CatalogS3Endpoint, endpoint) // other containers then get another one
		}
		nodeDir = filepath.Join(cfg.DataDir, "node")
	}
	if nodes > 1 {
		return runDevNodes(c, cfg, nodes)
	}
	if err := fitToImage(&cfg, dir); err != nil {
		return err
	}
	imageBanner(c.ErrOrStderr(), &cfg)
	cfg.DataDir = nodeDir
	return serve(c, cfg, func(w io.Writer, b *server.Broker) {
		cfg.KafkaAddr, cfg.AdminAddr = b.KafkaAddr(), b.AdminAddr()
		cfg.RegistryAddr, cfg.CatalogAddr, cfg.ProxyAddr = b.RegistryAddr(), b.CatalogAddr(), b.ProxyAddr()
		if done, _ := printJSON(c, devAddressesOf(dir, asShown(cfg))); !done {
			devBanner(w, b, asShown(cfg), time.Since(begin))
		}
	})
}

// serve runs a broker until it gets a signal, or fails.
func serve(c *cobra.Command, cfg server.Config, banner func(io.Writer, *server.Broker)) error {
	if err := cfg.Validate(); err != nil {
		return usageError{err}
	}
	cfg.Bundle, cfg.OwnsProcess = bundleSource(cfg), true
	log := slog.New(loglevel.Output(os.Stderr, cfg.LogFormat == "json", cfg.Bundle.Log))
	if err := coarseTimers(); err != nil {
		log.Info("failed to set timer slack; the process may use more CPU time", "error", err)
	}
	notify(log, "STATUS=starting; the log says what the broker waits for")
	stopTraces := startTraces(&cfg, log)
	defer stopTraces()
	b, err := server.Open(c.Context(), cfg, log)
	if err != nil {
		return err
	}
	banner(c.OutOrStdout(), b)
	stopNotifying := reportReadiness(log, b.Readiness)
	defer stopNotifying()
	debug.FreeOSMemory() // the garbage of the libraries' initialization
	spareProcessor()
	select {
	case <-b.Promotion.Restored():
		if b, err = server.OpenPromoted(c.Context(), b, log); err != nil {
			return err
		}
		fmt.Fprintln(c.OutOrStdout(), promotedBanner(b))
		stopNotifying()
		defer reportReadiness(log, b.Readiness)()
	case <-c.Context().Done():
	case <-b.Done():
	}
	select {
	case <-c.Context().Done():
		log.Info("shutting down")
	case <-b.Done():
		err = b.Err()
	}
	notify(log, "STOPPING=1")
	closed := ignoreCanceled(b.Shutdown())
	if errors.Is(closed, err) {
		return closed // Close also returns why the broker stopped
	}
	return errors.Join(err, closed)
}

func ignoreCanceled(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// adminScheme is how the admin address is spoken to.
func adminScheme(cfg server.Config) string {
	if cfg.AdminCert != "" {
		return "https"
	}
	return "http"
}

// curlHint returns a command that produces a record through the HTTP proxy.
func curlHint(scheme, addr string) string {
	return "curl " + scheme + "://" + addr + `/topics/orders -H 'Content-Type: application/vnd.kafka.json.v2+json' -d '{"records": [{"value": {"id": 2}}]}'`
}

// devBanner prints all addresses, and commands that work in a shell in the current directory.
func devBanner(w io.Writer, b *server.Broker, cfg server.Config, took time.Duration) {
	self, scheme := os.Args[0], cfg.HTTPScheme()
	catalogURL := scheme + "://" + cfg.CatalogAddr
	fmt.Fprintf(w, "tidewater is ready after %d ms, cluster %s\n", took.Milliseconds(), b.ClusterID())
	if cfg.AdminAddr != "" {
		fmt.Fprintf(w, "  console   %s://%s\n", adminScheme(cfg), cfg.AdminAddr)
	}
	fmt.Fprintf(w, "  Kafka     %s\n  bucket    %s\n", cfg.KafkaAddr, cfg.Bucket)
	if cfg.RegistryAddr != "" {
		fmt.Fprintf(w, "  registry  %s://%s\n", scheme, cfg.RegistryAddr)
	}
	if cfg.ProxyAddr != "" {
		fmt.Fprintf(w, "  proxy     %s://%s\n", scheme, cfg.ProxyAddr)
	}
	if cfg.CatalogAddr != "" {
		fmt.Fprintf(w, "  catalog   %s\n", catalogURL)
	}
	if cfg.AdminAddr != "" {
		fmt.Fprintf(w, "  admin     %s://%s/metrics\n", adminScheme(cfg), cfg.AdminAddr)
	}
	fmt.Fprintf(w, `  data      %s (direct I/O: %v)

  %[3]s topic create orders --table -b %[4]s
  echo '{"id": 1}' | %[3]s produce orders -b %[4]s   # or any Kafka client
  %[3]s consume orders --from earliest -b %[4]s
`, cfg.DataDir, b.DirectIO(), self, cfg.KafkaAddr)
	if cfg.ProxyAddr != "" {
		fmt.Fprintf(w, "  %s\n", curlHint(scheme, cfg.ProxyAddr))
	}
	if cfg.CatalogAddr != "" {
		fmt.Fprintf(w, `  %[1]s sql "select * from orders" --catalog %[2]s

  DuckDB     INSTALL iceberg; LOAD iceberg;
             ATTACH '' AS tidewater (TYPE iceberg, ENDPOINT '%[2]s', AUTHORIZATION_TYPE 'none');
             SELECT * FROM tidewater.topics.orders;
  PyIceberg  from pyiceberg.catalog import load_catalog
             load_catalog("tidewater", type="rest", uri="%[2]s").load_table("topics.orders").scan().to_arrow()
`, self, catalogURL)
	}
	fmt.Fprintln(w, "\nPress Ctrl-C to stop.")
}

func brokerCommand() *cobra.Command {
	cfg := server.Default()
	cfg.Build = buildName()
	var file string
	c := &cobra.Command{
		Use:   "broker",
		Short: "Run a broker, configured by file, flags and TIDEWATER_ variables",
		Example: `  tidewater broker --config /etc/tidewater.yaml
  TIDEWATER_BUCKET_SECRET_KEY=… tidewater broker --data-dir /var/lib/tidewater --bucket s3://logs?region=eu-west-1`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			onlyFile := file != "" && c.Flags().NFlag() == 1
			if err := fillConfig(c, file); err != nil {
				return err
			}
			err := serve(c, cfg, func(w io.Writer, b *server.Broker) {
				fmt.Fprintf(w, "tidewater broker %d of cluster %s is ready: Kafka on %s\n", cfg.NodeID, b.ClusterID(), b.KafkaAddr())
			})
			if onlyFile && errors.Is(err, bucket.ErrUsed) {
				return fmt.Errorf("%w. To restore: tidewater restore --config %q", err, file)
			}
			return err
		},
	}
	cfg.Flags(c.Flags())
	c.Flags().StringVar(&file, "config", "", "configuration file; "+configFile+" if there is one")
	return c
}
