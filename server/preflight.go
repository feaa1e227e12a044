package server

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
	"tidewater/server/preflight"
	"tidewater/tiering/manifest"
)

// Preflight checks whether a broker with cfg can start and work on this machine. It changes no
// existing data. memoryBytes is what the whole process may need.
func Preflight(ctx context.Context, cfg Config, memoryBytes int64) (found []preflight.Finding) {
	if err := cfg.Validate(); err != nil {
		// The other checks would test values that are about to change.
		for line := range strings.SplitSeq(err.Error(), "\n") {
			found = append(found, preflight.Finding{Check: "settings", Status: preflight.Failed, Detail: line, Remedy: "correct the setting, and check again"})
		}
		return found
	}
	found = append(found, preflight.Finding{Check: "settings", Status: preflight.OK, Detail: "all are valid"})
	found = append(found, preflightCertificates(&cfg)...)
	id, known, err := datadir.LoadIdentity(cfg.DataDir)
	if f, bad := preflightIdentity(&cfg, id, known, err); bad {
		found = append(found, f)
	}
	quiet := slog.New(slog.DiscardHandler)
	open := func(dir string) (disk.FS, error) { return disk.NewOS(dir, quiet) }
	for _, dir := range append([]string{cfg.DataDir}, cfg.MoreDataDirs...) {
		found = append(found, preflight.Disk{Dir: dir, Open: open, TightBytes: replicas.TightBytes}.Check()...)
	}
	root := os.DirFS("/")
	found = append(found, preflight.OpenFiles(), preflight.Memory(root, memoryBytes), preflight.Clock())
	listen, connect := preflightAddresses(&cfg)
	found = append(found, preflight.Ports(root, listen)...)
	found = append(found, preflight.Names(ctx, connect)...)
	if cfg.Bucket == "" {
		return append(found, preflight.Finding{Check: "bucket", Status: preflight.Skipped, Detail: "none is set: no tiering, tables or restore"})
	}
	buckets, err := OpenBuckets(cfg, quiet)
	if err != nil {
		return append(found, preflight.Finding{Check: "bucket", Status: preflight.Failed, Detail: err.Error(),
			Remedy: "correct the setting bucket, or its keys"})
	}
	bucket := preflight.Bucket{Store: cfg.storeOf(buckets), Prefix: manifest.Layout{}.RootPrefix(), ReadOnly: cfg.Replica || id.Rehearsal, Now: time.Now}
	return append(found, bucket.Check(ctx)...)
}

func preflightCertificates(cfg *Config) (found []preflight.Finding) {
	all, err := cfg.watchCertificates()
	if err != nil {
		return []preflight.Finding{{Check: "certificate", Status: preflight.Failed, Detail: err.Error(),
			Remedy: "provide a certificate and its key as PEM files that the broker's user can read"}}
	}
	now := time.Now()
	for i, c := range all {
		f := preflight.Finding{Check: "certificate", Status: preflight.OK, Detail: c.Option + " is valid until " + c.Files.End().UTC().Format(time.DateOnly)}
		for _, p := range all[i : i+1].Problems(now) {
			f.Status, f.Detail, f.Remedy = preflight.Warning, p.Cause, p.Remedy
		}
		if c.Files.End().Before(now) {
			f.Status = preflight.Failed
		}
		found = append(found, f)
	}
	return found
}

// preflightIdentity compares the settings with what the data directory says about its broker.
func preflightIdentity(cfg *Config, id datadir.Identity, known bool, err error) (_ preflight.Finding, bad bool) {
	f := preflight.Finding{Check: "identity", Status: preflight.Failed}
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

// preflightAddresses returns the addresses at which the broker listens, and those to which clients
// and brokers connect.
func preflightAddresses(cfg *Config) (listen, connect []preflight.Address) {
	add := func(to *[]preflight.Address, setting, addr string) {
		if addr != "" {
			*to = append(*to, preflight.Address{Setting: setting, Addr: addr})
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
	add(&connect, "rpc-advertised", rpcAdvertised)
	for _, seed := range cfg.SeedAddrs() {
		add(&connect, "seeds", seed)
	}
	return listen, connect
}
