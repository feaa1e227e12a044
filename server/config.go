package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/console/watch"
	"tidewater/internal/disk"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/bundle"
	"tidewater/internal/observe/tracing"
	"tidewater/readreplica/mirror"
	"tidewater/recovery/offline"
	"tidewater/security/auth"
)

// Config has the settings of a broker. Each field is a key of tidewater.yaml, a flag and an
// environment variable, which cmd/tidewater binds.
type Config struct {
	// DataDir has the journal, segments, controller state and chunk cache. MoreDataDirs are additional
	// directories, each on a disk of its own, with its own journal and a part of the partitions. A
	// start can add one.
	DataDir      string
	MoreDataDirs []string
	// NodeID is this broker's id in the cluster, from 0 on. Rack is its rack or zone: replicas are
	// spread over racks, and consumers read nearby.
	NodeID int32
	Rack   string

	// RPCAddr is the listen address for other brokers, and RPCAdvertised the host:port at which they
	// reach it; if empty, it is RPCAddr. Without RPCAddr, the broker is a cluster of one. Both, and
	// Seeds, may omit the port.
	RPCAddr       string
	RPCAdvertised string
	// Seeds are the RPC addresses of the brokers that found the cluster, including this one, the same
	// list on each. A broker that joins later may list any brokers. Without seeds, a broker founds a
	// cluster of its own.
	Seeds []string
	// RPCCert, RPCKey and RPCCA are PEM files for TLS between brokers: this broker's certificate for
	// both sides, its key, and the trusted CAs. Set all or none.
	RPCCert string
	RPCKey  string
	RPCCA   string
	// RPCNames are patterns for the names in brokers' certificates. If empty, the hosts of Seeds and of
	// all brokers' addresses are valid. RPCAllowPlaintext also accepts and uses connections without
	// TLS, while a cluster changes to TLS.
	RPCNames          []string
	RPCAllowPlaintext bool

	// KafkaAddr is the listen address for Kafka clients, and KafkaAdvertised the host:port that they
	// get; if empty, it is KafkaAddr.
	KafkaAddr       string
	KafkaAdvertised string
	// KafkaSecurity is the security protocol of KafkaAddr: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.
	// KafkaListeners are additional listeners, NAME=PROTOCOL://HOST:PORT, with ?advertised=HOST:PORT if
	// clients connect to another address.
	KafkaSecurity  string
	KafkaListeners []string
	// KafkaCert and KafkaKey are PEM files for TLS with clients. They are reloaded when they change.
	// With KafkaCA, SSL listeners require client certificates that one of its CAs has signed.
	// KafkaPrincipalRules map the names in these to principals (ssl.principal.mapping.rules).
	KafkaCert           string
	KafkaKey            string
	KafkaCA             string
	KafkaPrincipalRules string
	// SASLMechanisms are the enabled mechanisms. SASLUsersFile has additional users of this broker, one
	// NAME:PASSWORD per line. SASLSession is how long a login is valid; 0 is until the connection ends.
	SASLMechanisms []string
	SASLUsersFile  string
	SASLSession    time.Duration
	// DelegationTokenMaxLifetime is how long a delegation token can be renewed; with 0 there are none.
	// DelegationTokenExpiryTime is how long each renewal lasts.
	DelegationTokenMaxLifetime time.Duration
	DelegationTokenExpiryTime  time.Duration
	// SASLIssuer is the OpenID provider that issues OAUTHBEARER tokens, https://…. SASLAudience is the
	// expected audience of a token; empty disables the check. SASLClaim is the claim with the user's
	// name.
	SASLIssuer   string
	SASLAudience string
	SASLClaim    string
	// SASLGroupsClaim is the claim with the user's groups, which lead to roles; empty ignores groups.
	SASLGroupsClaim string
	// Authorization checks ACLs: clients may do only what ACLs allow. SuperUsers may do everything.
	// With AllowWithoutACL, every client may use resources without ACLs.
	Authorization   bool
	SuperUsers      []string
	AllowWithoutACL bool
	// AuditLog is "on" to record changes in the topic __audit_log, "off" not to, or "auto" to record
	// them if Kafka clients log in or need ACLs.
	AuditLog string
	// AuditLogBytesPerDay is how many bytes of audit events one principal may cause on this broker in a
	// day before its changes are slowed down.
	AuditLogBytesPerDay int64
	// AdminAddr serves /health/live, /health/ready, /metrics, and cluster administration. CatalogAddr
	// serves the Iceberg REST catalog; without it, there are no tables in this catalog.
	AdminAddr   string
	CatalogAddr string
	// RegistryAddr serves the schema registry, with the security of KafkaAddr; empty disables it. With
	// RegistryIfFree, the broker starts without the registry if the address is in use.
	RegistryAddr   string
	RegistryIfFree bool
	// AdminTokenFile has the bearer token that AdminAddr requires for everything except health and
	// metrics. Without it, an address that is not loopback serves only these. AdminCert and AdminKey
	// are PEM files for TLS there; set both or none.
	AdminTokenFile string
	AdminCert      string
	AdminKey       string
	// ConsoleAllowRemote serves the console without a login although AdminAddr is no loopback address.
	// It is for containers whose port is published on loopback only.
	ConsoleAllowRemote bool
	// ConsoleURL is the address at which browsers reach the console, https://HOST:PORT. ConsoleOIDC
	// requires it.
	ConsoleURL  string
	ConsoleOIDC ConsoleOIDC

	// HTTPHosts are additional host names by which clients reach these HTTP addresses on a loopback
	// address, and the console on any address. Requests for any other name are refused, since a web
	// page could have sent them (webguard).
	HTTPHosts []string

	// ConnectClusters are the Kafka Connect clusters of the console, as NAME=URL. ConnectKeysFile has
	// their logins and certificates; it may be empty.
	ConnectClusters []string
	ConnectKeysFile string
	// ConsoleWatch names the read replicas and the drill that the console shows.
	ConsoleWatch watch.Config

	// Bucket is the object store, as objstore.Parse reads it. If it is empty,
	// everything stays on local disks, without tiering or tables.
	Bucket string
	// BucketAccessKey and BucketSecretKey are its credentials.
	BucketAccessKey string
	BucketSecretKey string
	// BucketKeysFile lists other buckets that a move may lead to, with their keys. It need not exist.
	BucketKeysFile string
	// BucketPricesFile has the store's prices, for the metrics that estimate cost; empty omits these.
	BucketPricesFile string
	// BucketCheckRequestsPerHour limits the background check of the bucket; 0 disables it.
	BucketCheckRequestsPerHour int
	// MetadataKeyFile has the keys that encrypt passwords and other secrets in the bucket's cluster
	// metadata, one per line in base64, the same on all brokers. The first one encrypts. Without keys
	// the bucket has no secrets.
	MetadataKeyFile string
	// CatalogAccessKey and CatalogSecretKey are the keys that the catalog passes to query engines for
	// the bucket. If empty, engines need keys of their own.
	CatalogAccessKey string
	CatalogSecretKey string
	// CatalogShareBucketKey lets the catalog pass on that key even if clients log in or need ACLs. Then
	// all users who log in can read what the key can read, whatever the ACLs say.
	CatalogShareBucketKey bool
	// CatalogS3Endpoint is the bucket's endpoint for engines, http://host:port; if empty, it is that of
	// the broker. The two differ if engines are outside the network of brokers and store.
	CatalogS3Endpoint string
	// Replica makes this broker a read replica of a cluster in the bucket. ReplicaOf is the id of that
	// cluster. It may be empty if the bucket has only one.
	Replica   bool
	ReplicaOf string
	// ReplicaTopics are the topics that a read replica follows, as names or patterns; empty is all.
	ReplicaTopics []string
	// EndAtDamage is for Restore: end a log before damaged records in a tail object.
	EndAtDamage bool
	// KeepPartialTransactions is for Restore: do not abort transactions that may lack records.
	KeepPartialTransactions bool
	// Restore is for Restore: which time and topics, and whether it only plans.
	Restore offline.Scope
	// TakeOver is for Restore: the lost cluster has stopped for good, even if it wrote a moment ago.
	TakeOver bool
	// WithoutPasswords is for Restore: continue if MetadataKeyFile lacks the key of the users'
	// passwords.
	WithoutPasswords bool
	// Rehearse is for Restore: write nothing to the bucket. A broker on the directory only serves
	// reads.
	Rehearse bool

	AutoCreateTopics bool
	// GroupInitialDelay is how long a new group waits for more members.
	// group.initial.rebalance.delay.ms in KafkaProperties takes precedence.
	GroupInitialDelay time.Duration
	// KafkaProperties are broker properties with Kafka's names: those for groups and offsets, and
	// defaults of topics, such as group.max.size and log.retention.ms.
	KafkaProperties map[string]string
	// DefaultPartitions and DefaultReplicationFactor are for topics that do not specify them. 0
	// replicas are 3, or as many as there are seeds if that is fewer.
	DefaultPartitions        int32
	DefaultReplicationFactor int16
	// Memory is the budget in bytes for requests, recent records and table writing.
	Memory int64
	// CacheBytes limits the disk cache for data from the bucket.
	CacheBytes int64
	// ScrubBytesPerSecond is the read rate of the daily check that finds corrupt segments; 0 disables
	// it.
	ScrubBytesPerSecond int64
	// CompactionBytesPerSecond is the read and write rate of log compaction; 0 disables it.
	CompactionBytesPerSecond int64
	// TailEvery is the time between two tail objects, at least 100 ms.
	TailEvery time.Duration
	// DeleteGrace is how long unreferenced objects stay in the bucket, by the store's clock.
	DeleteGrace time.Duration
	// RestoreWindow is how far back a restore can go; 0 is DeleteGrace.
	RestoreWindow time.Duration

	// BalanceAfter is how long the load of the brokers must be uneven before partitions move to balance
	// it.
	BalanceAfter time.Duration

	// Build is the version of this program. The brokers of a cluster know each other's.
	Build string
	// Bundle has the recent log and the settings for debug bundles; nil serves neither.
	Bundle *bundle.Source
	// Tracer records spans; nil records none. It has no key: the command makes it from the OTEL_
	// variables.
	Tracer *tracing.Tracer

	// join is set if this broker belonged to a read replica of which another broker was promoted.
	// watchesJoin is set by openOrJoin.
	join        *offline.Join
	watchesJoin bool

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
	// tickEvery and heartbeatEvery are the intervals of Raft's clock and of heartbeats between brokers;
	// 0 is the default. Tests with several brokers change them.
	tickEvery, heartbeatEvery time.Duration
	// leaderlessFor replaces the constant of this name in tests on slow machines.
	leaderlessFor time.Duration
}

// Default returns the default settings.
func Default() Config {
	return Config{
		DataDir:           "data",
		NodeID:            1,
		KafkaAddr:         "127.0.0.1:9092",
		AdminAddr:         "127.0.0.1:9644",
		CatalogAddr:       "127.0.0.1:8181",
		DefaultPartitions: 1,
		BucketKeysFile:    "bucket-keys.yaml",
		KafkaSecurity:     string(access.Plaintext),
		SASLMechanisms:    []string{string(auth.ScramSHA256), string(auth.ScramSHA512)},
		SASLClaim:         "sub",
		ConsoleOIDC:       ConsoleOIDC{Scopes: []string{"email", "profile"}, Claim: "email", GroupsClaim: "groups"},
		AuditLog:          auditAuto,
		// Kafka's.
		DelegationTokenMaxLifetime: 7 * 24 * time.Hour,
		DelegationTokenExpiryTime:  24 * time.Hour,
		GroupInitialDelay:          3 * time.Second,
		Memory:                     512 << 20,
		CacheBytes:                 1 << 30,
		// At the prices of S3, that is between half a cent and five cents for each hour of checking.
		BucketCheckRequestsPerHour: 10_000,
		AuditLogBytesPerDay:        auditlog.BytesPerDayDefault,
		// 20 MB/s are 1.7 TB a day, and two percent of a slow SSD's rate.
		ScrubBytesPerSecond: 20 << 20,
		// A core could do several times as much, but clients come first.
		CompactionBytesPerSecond: 32 << 20,
		BalanceAfter:             time.Minute,
		TailEvery:                time.Second,
		DeleteGrace:              kafkaconfig.DeleteGraceDefault,
	}
}

// memoryMin is the smallest valid Memory.
const memoryMin = 64 << 20

// faults collects the errors of a Config. Each begins with the keys that it is about.
type faults []error

// when adds an error if bad is true.
func (f *faults) when(bad bool, format string, args ...any) {
	if bad {
		*f = append(*f, fmt.Errorf(format, args...))
	}
}

// Validate returns all errors at once, each with its key.
func (c *Config) Validate() error {
	var f faults
	f.when(c.DataDir == "", "data-dir: want a directory")
	f.when(slices.Contains(c.MoreDataDirs, ""), "more-data-dirs: a directory name is empty")
	f.when(c.NodeID < 0, "node-id: %d: want 0 or more", c.NodeID)
	c.validateRPC(&f)
	c.validateAdmin(&f)
	c.validateConsoleLogin(&f)
	c.validateKafka(&f)
	c.validateConnect(&f)
	c.validateWatch(&f)
	c.validateMetadataKeys(&f)
	f.when(!slices.Contains([]string{auditAuto, auditOn, auditOff}, c.AuditLog), "audit-log: %q: want auto, on or off", c.AuditLog)
	f.when(c.AuditLogBytesPerDay < auditlog.BytesPerDayMin, "audit-log-bytes-per-day: %d: want at least %d", c.AuditLogBytesPerDay, auditlog.BytesPerDayMin)
	for _, a := range []struct{ key, addr string }{{"kafka-advertised", c.KafkaAdvertised}, {"admin-addr", c.AdminAddr},
		{"catalog-addr", c.CatalogAddr}, {"registry-addr", c.RegistryAddr}} {
		f.when(a.addr != "" && !isHostPort(a.addr), "%s: %q: want host:port", a.key, a.addr)
	}
	f.when(!isHostPort(c.KafkaAddr), "kafka-addr: %q: want host:port", c.KafkaAddr)
	f.when(c.Bucket != "" && !isURL(c.Bucket, "s3", "gs", "abfss") && !strings.HasPrefix(c.Bucket, "file:///"),
		"bucket: %q: want s3://NAME, with ?endpoint=http://HOST:PORT for stores other than AWS, gs://NAME, "+
			"abfss://CONTAINER@ACCOUNT.dfs.core.windows.net, or file:///PATH", c.Bucket)
	f.when(strings.HasPrefix(c.Bucket, "gs://") && c.CatalogAccessKey != "",
		"catalog-access-key: gs:// has no access keys: remove it, and give each engine a service account")
	f.when(c.Replica && c.Bucket == "", "bucket: a read replica requires the bucket of its source")
	f.when(c.CatalogShareBucketKey && c.CatalogAccessKey == "",
		"catalog-share-bucket-key: there is no key to share: set catalog-access-key and catalog-secret-key")
	f.when(c.CatalogS3Endpoint != "" && !isURL(c.CatalogS3Endpoint, "http", "https"),
		"catalog-s3-endpoint: %q: want http://HOST:PORT or https://HOST", c.CatalogS3Endpoint)
	f.when(slices.ContainsFunc(c.HTTPHosts, func(host string) bool { return host == "" || strings.ContainsAny(host, ":/*") }),
		"http-hosts: %q: want host names without scheme and port", c.HTTPHosts)
	_, err := cluster.ParseID(c.ReplicaOf)
	f.when(c.ReplicaOf != "" && err != nil, "replica-of: %q: want a cluster id of 22 characters, as 'tidewater replica' lists them", c.ReplicaOf)
	err = mirror.Choice(c.ReplicaTopics).Validate()
	f.when(err != nil, "replica-topics: %w", err)
	f.when(len(c.ReplicaTopics) > 0 && !c.Replica, "replica-topics: only a read replica follows topics: remove this setting, or run 'tidewater replica'")
	_, err = c.prices()
	f.when(err != nil, "bucket-prices-file: %w", err)
	f.when(c.DefaultPartitions < 1, "default-partitions: %d: want 1 or more", c.DefaultPartitions)
	f.when(c.Memory < memoryMin, "memory: %d bytes: want at least %d", c.Memory, memoryMin)
	f.when(c.BucketCheckRequestsPerHour != 0 && (c.BucketCheckRequestsPerHour < bucketCheckRateMin || c.BucketCheckRequestsPerHour > 1e9),
		"bucket-check-requests-per-hour: %d: want 0, or from %d to 1000000000", c.BucketCheckRequestsPerHour, bucketCheckRateMin)
	f.when(c.ScrubBytesPerSecond < 0, "scrub-bytes-per-second: %d: want 0 or more", c.ScrubBytesPerSecond)
	f.when(c.BalanceAfter < 0, "balance-after: %s: want 0 or more", c.BalanceAfter)
	f.when(c.CompactionBytesPerSecond < 0, "compaction-bytes-per-second: %d: want 0 or more", c.CompactionBytesPerSecond)
	f.when(c.TailEvery < 100*time.Millisecond, "tail-every: %s: want at least 100ms (each upload costs a PUT request)", c.TailEvery)
	f.when(c.RestoreWindow != 0 && c.RestoreWindow < c.DeleteGrace, "restore-window: %s: want 0, or at least delete-grace (%s)", c.RestoreWindow, c.DeleteGrace)
	f.when(c.DeleteGrace <= 0, "delete-grace: %s: want more than 0, so that readers can finish", c.DeleteGrace)
	return errors.Join(f...)
}

// dataDirs returns the data directories in the form for package datadir.
func (c *Config) dataDirs() datadir.Config {
	return datadir.Config{First: c.DataDir, More: c.MoreDataDirs, Node: c.NodeID}
}

func isHostPort(addr string) bool {
	_, _, err := net.SplitHostPort(addr)
	return err == nil
}

func isURL(text string, schemes ...string) bool {
	u, err := url.Parse(text)
	return err == nil && slices.Contains(schemes, u.Scheme) && u.Host != ""
}
