package server

import (
	"context"
	"time"

	"github.com/spf13/pflag"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/auditlog"
	"tidewater/broker/bucket"
	"tidewater/broker/membership"
	"tidewater/broker/policies"
	"tidewater/broker/registry"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables"
	"tidewater/broker/topics"
	consolesettings "tidewater/console/settings"
	"tidewater/iceberg/worker"
	"tidewater/internal/disk"
	"tidewater/internal/limit/memory"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/bundle"
	"tidewater/internal/observe/tracing"
	"tidewater/internal/setting"
	"tidewater/proxy"
	"tidewater/readreplica/follower"
	"tidewater/server/general"
	"tidewater/transform"
)

// The settings of the features, under names that Config can embed.
type (
	GeneralSettings   = general.Settings
	RPCSettings       = membership.Settings
	ClientSettings    = access.Settings
	AuditSettings     = auditlog.Settings
	AdminSettings     = admin.Settings
	ConsoleSettings   = consolesettings.Settings
	BucketSettings    = bucket.Settings
	CatalogSettings   = tables.Settings
	RegistrySettings  = registry.Settings
	ProxySettings     = proxy.Settings
	ReplicaSettings   = follower.Settings
	TopicSettings     = topics.Settings
	DiskSettings      = replicas.Settings
	TransformSettings = transform.Settings
	PolicySettings    = policies.Settings
)

// Config has the settings of a broker: those that several features share, and those of each
// feature. A field that is a setting.Feature brings its own defaults, flags and checks.
type Config struct {
	GeneralSettings
	RPCSettings
	ClientSettings
	AuditSettings
	AdminSettings
	ConsoleSettings
	BucketSettings
	CatalogSettings
	RegistrySettings
	ProxySettings
	PolicySettings
	ReplicaSettings
	TopicSettings
	DiskSettings
	TransformSettings

	// Build is the version of this program. The brokers of a cluster know each other's.
	Build string
	// Bundle has the recent log and the settings for debug bundles; nil serves neither.
	Bundle *bundle.Source
	// Tracer records spans; nil records none. It has no key: the command makes it from the OTEL_
	// variables.
	Tracer *tracing.Tracer

	// disk wraps the file system of each data directory, for tests with a bad disk; nil wraps nothing.
	disk func(disk.FS) disk.FS
	// store wraps the client of the bucket, for a drill; nil wraps nothing.
	store func(objstore.Store) objstore.Store
	// storeFollows says that the result of store follows bucket moves by itself.
	storeFollows bool
	// moveLease replaces the lease of bucket moves in tests.
	moveLease time.Duration
	// checkSleep replaces the pauses of the bucket's background check in tests.
	checkSleep func(context.Context, time.Duration) error
	// removalTime is tables.Rewind.RemovalTime.
	removalTime time.Duration
	// publishPause is tables.Config.PublishPause.
	publishPause time.Duration
	// tableWorkers replaces the broker's own workers, so that the brokers of a test share processes.
	tableWorkers *worker.Pool
	// poolSizes replaces the sizes of some pools of memory.
	poolSizes memory.Sizes
	// downAfter replaces peer.DownAfterDefault in tests on slow machines.
	downAfter int
	// leaderlessFor replaces the constant of this name in tests on slow machines.
	leaderlessFor time.Duration
	// These are passed to package replicas, for tests of shared files.
	journalFileBytes int64
	replicasFault    replicas.Fault
}

// Default returns the default settings.
func Default() Config {
	var c Config
	for _, feature := range setting.FeaturesOf(&c) {
		feature.SetDefaults()
	}
	return c
}

// Flags declares a flag for each setting, with its present value as the default. The same names are
// the keys of tidewater.yaml, and with TIDEWATER_ in front those of the environment.
func (c *Config) Flags(f *pflag.FlagSet) {
	for _, feature := range setting.FeaturesOf(c) {
		feature.Flags(f)
	}
}

// Validate returns all errors at once, each with its key.
func (c *Config) Validate() error {
	var f setting.Faults
	for _, feature := range setting.FeaturesOf(c) {
		f.Add(feature.Validate())
	}
	c.validateTogether(&f)
	return f.Err()
}

// validateTogether adds the faults of settings that belong to different features.
func (c *Config) validateTogether(f *setting.Faults) {
	f.When(c.NeedsRPCCert(), "rpc-cert, rpc-key, rpc-ca: the cluster is secured by %s, and without TLS between brokers everyone who reaches rpc-addr "+
		"could read all records and become administrator. Set all three options; 'tidewater cert' creates the files. "+
		"To change a running cluster one broker at a time, set rpc-allow-plaintext as well until all have them", c.LoginOption())
	f.When(c.ConsoleOIDC.Issuer != "" && !c.Authorization,
		"console-oidc-issuer: without ACLs, everybody with an account at the provider could do everything: set authorization to true")
	f.Add(c.CatalogSettings.ValidateFor(c.Bucket), c.ValidateKerberos(c.KafkaProperties))
	if !c.Replica {
		return
	}
	f.When(c.Bucket == "", "bucket: a read replica requires the bucket of its source")
	f.When(c.RPCAddr != "" && len(c.MoreDataDirs) > 0, "more-data-dirs: a broker of a read replica with rpc-addr has one data directory: "+
		"remove this setting; after a promote, start the broker with 'tidewater broker' to use it")
	f.When(c.MetadataKeyFile != "" && !c.Authorization, "metadata-key-file: with it a read replica lets in the users of its source, "+
		"so it also needs their ACLs: set authorization to true, or leave metadata-key-file out")
}

// NeedsRPCCert reports whether clients have to log in, and other brokers do not: the configuration
// has an address for them and no certificate.
func (c *Config) NeedsRPCCert() bool {
	return c.RPCAddr != "" && c.LacksRPCTLS() && c.LoginOption() != ""
}

// dataDirs returns the data directories in the form for package datadir.
func (c *Config) dataDirs() datadir.Config {
	return datadir.Config{First: c.DataDir, More: c.MoreDataDirs, Node: c.NodeID}
}
