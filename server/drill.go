package server

import (
	"context"
	"crypto/rand"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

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
const drillMemory = 128 << 20

// forDrill returns the settings of a drill's restore and broker. c may be the configuration of a
// live broker, so they begin with the defaults: none of its directories and addresses is used.
func (c *Config) forDrill(store objstore.Store, dir string) Config {
	d := Default()
	d.DataDir, d.MetadataKeyFile = dir, c.MetadataKeyFile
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
	login := scram.Auth{User: "drill-" + rand.Text(), Pass: rand.Text()}
	cfg.KafkaSecurity, cfg.Authorization, cfg.SuperUsers = string(access.SASLPlaintext), true, []string{"User:" + login.User}
	cfg.SASLUsersFile = filepath.Join(filepath.Dir(cfg.DataDir), "users")
	if err := os.WriteFile(cfg.SASLUsersFile, []byte(login.User+":"+login.Pass+"\n"), 0o600); err != nil {
		return drill.Broker{}, err
	}
	b, err := Open(ctx, cfg, log)
	if err != nil {
		return drill.Broker{}, err
	}
	// Short pauses keep the client's waiting out of the recovery time.
	const pause = 20 * time.Millisecond
	return drill.Broker{Close: b.Close, Client: []kgo.Opt{
		kgo.SeedBrokers(b.KafkaAddr()), kgo.ClientID("tidewater-drill"), kgo.SASL(login.AsSha256Mechanism()),
		kgo.MetadataMinAge(pause), kgo.RetryBackoffFn(func(int) time.Duration { return pause }),
	}}, nil
}
