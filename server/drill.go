package server

import (
	"context"
	"log/slog"
	"path/filepath"

	"tidewater/broker/access"
	"tidewater/internal/objstore"
	"tidewater/recovery/drill"
	"tidewater/recovery/offline"
)

// Drill rehearses a restore of the cluster in the bucket of live, and verifies it; see drill.Run.
// log gets the lines of the throw-away broker.
func Drill(ctx context.Context, live Config, opts drill.Options, log *slog.Logger) (*drill.Report, error) {
	source, err := Audit(live)
	if err != nil {
		return nil, err
	}
	return drill.Run(ctx, drill.Config{
		Options: opts, Bucket: live.Bucket, Build: live.Build, Audit: source,
		Restore: func(ctx context.Context, store objstore.Store, dir string) (*offline.RestoreReport, error) {
			return Restore(ctx, live.forDrill(store, dir), opts.Rehearsal(), nil)
		},
		Start: func(ctx context.Context, store objstore.Store, dir string) (drill.Broker, error) {
			return startDrill(ctx, live.forDrill(store, dir), log)
		},
	})
}

// drillMemory is the memory budget of a drill's broker, which has one client.
const drillMemory = 256 << 20

// forDrill returns the settings of a drill's restore and broker. c may be the configuration of a
// live broker, so they begin with the defaults: none of its directories and addresses is used.
func (c *Config) forDrill(store objstore.Store, dir string) Config {
	d := Default()
	d.DataDir, d.MetadataKeyFile, d.PolicyKeyFile = dir, c.MetadataKeyFile, c.PolicyKeyFile
	d.store, d.storeFollows = func(objstore.Store) objstore.Store { return store }, true
	d.Bucket, d.BucketAccessKey, d.BucketSecretKey, d.ReplicaOf = c.Bucket, c.BucketAccessKey, c.BucketSecretKey, c.ReplicaOf
	d.KafkaProperties, d.Build = c.KafkaProperties, c.Build // they have the default retention
	d.KafkaAddr, d.AdminAddr, d.CatalogAddr = "127.0.0.1:0", "", ""
	// A drill reads each record once, so a cache on disk would not help.
	d.Memory, d.CacheBytes, d.ScrubBytesPerSecond, d.CompactionBytesPerSecond = drillMemory, 0, 0, 0
	return d
}

// startDrill starts the broker of a drill. Other users of the machine can reach its port, so it
// requires a login and checks ACLs. The drill's client is a super user with a random password.
func startDrill(ctx context.Context, cfg Config, log *slog.Logger) (drill.Broker, error) {
	login, err := drill.NewLogin(filepath.Dir(cfg.DataDir))
	if err != nil {
		return drill.Broker{}, err
	}
	cfg.KafkaSecurity, cfg.SASLUsersFile = string(access.SASLPlaintext), login.UsersFile
	cfg.Authorization, cfg.SuperUsers = true, []string{login.Principal()}
	b, err := Open(ctx, cfg, log)
	if err != nil {
		return drill.Broker{}, err
	}
	return drill.Broker{Close: b.Close, Client: login.Client(b.KafkaAddr())}, nil
}
