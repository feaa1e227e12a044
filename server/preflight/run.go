package preflight

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/server"
	"tidewater/tiering/manifest"
)

// Run checks whether a broker with cfg can start and work on this machine. It changes no
// existing data. memoryBytes is what the whole process may need.
func Run(ctx context.Context, cfg server.Config, memoryBytes int64) (found []Finding) {
	if err := cfg.Validate(); err != nil {
		// The other checks would test values that are about to change.
		for line := range strings.SplitSeq(err.Error(), "\n") {
			found = append(found, Finding{Check: "settings", Status: Failed, Detail: line, Remedy: "correct the setting, and check again"})
		}
		return found
	}
	found = append(found, Finding{Check: "settings", Status: OK, Detail: "all are valid"})
	found = append(found, checkCertificates(&cfg)...)
	found = append(found, checkKeytab(&cfg)...)
	// The checks of disks write files, which must not get into a directory of an earlier build.
	dirs := append([]string{cfg.DataDir}, cfg.MoreDataDirs...)
	if err := datadir.CheckLevels(dirs...); err != nil {
		return append(found, Finding{Check: "identity", Status: Failed, Detail: err.Error(), Remedy: "change the build or the directory"})
	}
	id, known, err := datadir.LoadIdentity(cfg.DataDir)
	if f, bad := checkIdentity(&cfg, id, known, err); bad {
		found = append(found, f)
	}
	quiet := slog.New(slog.DiscardHandler)
	open := func(dir string) (disk.FS, error) { return disk.NewOS(dir, quiet) }
	for _, dir := range dirs {
		found = append(found, Disk{Dir: dir, Open: open, TightBytes: replicas.TightBytes}.Check()...)
	}
	root := os.DirFS("/")
	found = append(found, OpenFiles(), Memory(root, memoryBytes), Clock())
	listen, connect := addresses(&cfg)
	found = append(found, Ports(root, listen)...)
	found = append(found, Names(ctx, connect)...)
	if cfg.Bucket == "" {
		return append(found, Finding{Check: "bucket", Status: Skipped, Detail: "none is set: no tiering, tables or restore"})
	}
	buckets, err := server.OpenBuckets(cfg, quiet)
	if err != nil {
		return append(found, Finding{Check: "bucket", Status: Failed, Detail: err.Error(),
			Remedy: "correct the setting bucket, or its keys"})
	}
	bucket := Bucket{Store: buckets.Store, Prefix: manifest.Layout{}.RootPrefix(), ReadOnly: cfg.Replica || id.Rehearsal, Now: time.Now}
	return append(found, bucket.Check(ctx)...)
}

func checkCertificates(cfg *server.Config) (found []Finding) {
	all, err := cfg.WatchCertificates()
	if err != nil {
		return []Finding{{Check: "certificate", Status: Failed, Detail: err.Error(),
			Remedy: "provide a certificate and its key as PEM files that the broker's user can read"}}
	}
	now := time.Now()
	for i, c := range all {
		f := Finding{Check: "certificate", Status: OK, Detail: c.Option + " is valid until " + c.Files.End().UTC().Format(time.DateOnly)}
		for _, p := range all[i : i+1].Problems(now) {
			f.Status, f.Detail, f.Remedy = Warning, p.Cause, p.Remedy
		}
		if c.Files.End().Before(now) {
			f.Status = Failed
		}
		found = append(found, f)
	}
	return found
}

// checkIdentity compares the settings with what the data directory says about its broker.
func checkIdentity(cfg *server.Config, id datadir.Identity, known bool, err error) (_ Finding, bad bool) {
	f := Finding{Check: "identity", Status: Failed}
	switch {
	case err != nil:
		f.Detail, f.Remedy = err.Error(), "check data-dir, and run this check as the broker's user"
	case known && id.NodeID != cfg.NodeID:
		f.Detail, f.Remedy = fmt.Sprintf("%s belongs to node %d, and this is node %d", cfg.DataDir, id.NodeID, cfg.NodeID), "change node-id or data-dir"
	case id.InBucket && cfg.Bucket == "":
		f.Detail, f.Remedy = fmt.Sprintf("the cluster of %s stores records in a bucket", cfg.DataDir), "set bucket"
	}
	return f, f.Detail != ""
}

// addresses returns the addresses at which the broker listens, and those to which clients
// and brokers connect.
func addresses(cfg *server.Config) (listen, connect []Address) {
	add := func(to *[]Address, setting, addr string) {
		if addr != "" {
			*to = append(*to, Address{Setting: setting, Addr: addr})
		}
	}
	listeners, _ := cfg.Listeners() // Validate reports the error
	for i, l := range listeners {
		addr, advertised := "kafka-addr", "kafka-advertised"
		if i > 0 {
			addr, advertised = "kafka-listeners "+l.Name, "?advertised of kafka-listeners "+l.Name
		}
		add(&listen, addr, l.Addr)
		add(&connect, advertised, cmp.Or(l.Advertised, l.Addr))
	}
	rpcAddr, rpcAdvertised := cfg.RPCAddrs()
	add(&listen, "rpc-addr", rpcAddr)
	add(&listen, "admin-addr", cfg.AdminAddr)
	if cfg.Bucket != "" && !cfg.Replica {
		add(&listen, "catalog-addr", cfg.CatalogAddr)
	}
	if !cfg.RegistryIfFree {
		add(&listen, "registry-addr", cfg.RegistryAddr)
	}
	if !cfg.ProxyIfFree {
		add(&listen, "proxy-addr", cfg.ProxyAddr)
	}
	add(&connect, "rpc-advertised", rpcAdvertised)
	for _, seed := range cfg.SeedAddrs() {
		add(&connect, "seeds", seed)
	}
	return listen, connect
}
