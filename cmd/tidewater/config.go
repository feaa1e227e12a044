package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"tidewater/internal/objstore"
	"tidewater/server"
)

// configFile is read when --config names none and it exists.
const configFile = "tidewater.yaml"

// mapFlag is the type of a flag that takes a list of NAME=VALUE.
const mapFlag = "stringToString"

// brokerFlags declares one flag per key of the broker's configuration. The
// same names are the keys of tidewater.yaml, and with TIDEWATER_ in front, in
// upper case and with underscores, the environment's.
func brokerFlags(f *pflag.FlagSet, c *server.Config) {
	f.StringVar(&c.DataDir, "data-dir", c.DataDir, "directory for the journal, segments and cache")
	f.StringSliceVar(&c.MoreDataDirs, "more-data-dirs", c.MoreDataDirs,
		"additional data directories, each on its own disk; partitions are spread over all directories; a list")
	f.Int32Var(&c.NodeID, "node-id", c.NodeID, "ID of this broker, unique in the cluster")
	f.StringVar(&c.Rack, "rack", c.Rack, "rack or zone of this broker: replicas are spread over racks, and consumers read from their own rack")
	f.StringVar(&c.RPCAddr, "rpc-addr", c.RPCAddr,
		"listen address for other brokers, host or host:port (default port 33145); empty runs a single-broker cluster")
	f.StringVar(&c.RPCAdvertised, "rpc-advertised", c.RPCAdvertised, "host:port that other brokers connect to; rpc-addr if empty")
	f.StringSliceVar(&c.Seeds, "seeds", c.Seeds, "rpc addresses of the brokers that form a new cluster, including this one; a list, the same on every broker")
	f.StringVar(&c.RPCCert, "rpc-cert", c.RPCCert, "PEM file: certificate for connections between brokers; reloaded when it changes")
	f.StringVar(&c.RPCKey, "rpc-key", c.RPCKey, "PEM file: private key of rpc-cert")
	f.StringVar(&c.RPCCA, "rpc-ca", c.RPCCA, "PEM file: CA certificates that sign the brokers' certificates")
	f.StringSliceVar(&c.RPCNames, "rpc-names", c.RPCNames,
		"names in the brokers' certificates, such as broker-*.example; others are refused; empty: the hosts of seeds and of all brokers' addresses; a list")
	f.BoolVar(&c.RPCAllowPlaintext, "rpc-allow-plaintext", c.RPCAllowPlaintext,
		"also connect to other brokers without TLS, only while you change a running cluster to TLS")
	f.StringVar(&c.KafkaAddr, "kafka-addr", c.KafkaAddr, "listen address for Kafka clients, host:port")
	f.StringVar(&c.KafkaAdvertised, "kafka-advertised", c.KafkaAdvertised, "host:port that clients connect to; kafka-addr if empty")
	f.StringVar(&c.KafkaSecurity, "kafka-security", c.KafkaSecurity, "security protocol of kafka-addr: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
	f.StringSliceVar(&c.KafkaListeners, "kafka-listeners", c.KafkaListeners,
		"additional listeners for Kafka clients, NAME=PROTOCOL://HOST:PORT; add ?advertised=HOST:PORT if clients connect to another address; a list")
	f.StringVar(&c.KafkaCert, "kafka-cert", c.KafkaCert, "PEM file: TLS certificate for Kafka clients; reloaded when it changes")
	f.StringVar(&c.KafkaKey, "kafka-key", c.KafkaKey, "PEM file: private key of kafka-cert")
	f.StringVar(&c.KafkaCA, "kafka-ca", c.KafkaCA,
		"PEM file: CA certificates that sign client certificates; if set, SSL listeners require a client certificate")
	f.StringVar(&c.KafkaPrincipalRules, "kafka-principal-rules", c.KafkaPrincipalRules,
		"rules that map a client certificate's name to a principal, as in Kafka's ssl.principal.mapping.rules; empty uses the whole name")
	f.DurationVar(&c.DelegationTokenMaxLifetime, "delegation-token-max-lifetime",
		c.DelegationTokenMaxLifetime, "maximum lifetime of a delegation token, including renewals; 0 disables delegation tokens")
	f.DurationVar(&c.DelegationTokenExpiryTime, "delegation-token-expiry-time", c.DelegationTokenExpiryTime,
		"maximum time until a delegation token expires if it is not renewed")
	f.BoolVar(&c.Authorization, "authorization", c.Authorization, "check ACLs: clients may do only what ACLs allow")
	f.StringSliceVar(&c.SuperUsers, "super-users", c.SuperUsers, "principals that may do everything without ACLs, such as User:admin; a list")
	f.BoolVar(&c.AllowWithoutACL, "allow-without-acl", c.AllowWithoutACL, "with authorization: allow access to resources without ACLs")
	f.StringVar(&c.AuditLog, "audit-log", c.AuditLog,
		"record who changes what in the topic __audit_log: on, off, or auto for on if Kafka clients log in or need ACLs")
	f.Var((*byteCount)(&c.AuditLogBytesPerDay), "audit-log-bytes-per-day",
		"bytes of audit events that one principal may cause on this broker in a day, a quarter of them at once; further changes are slowed down")
	f.StringVar(&c.AdminAddr, "admin-addr", c.AdminAddr,
		"listen address for the console, health, metrics and cluster administration, host:port; empty disables it")
	f.StringVar(&c.AdminTokenFile, "admin-token-file", c.AdminTokenFile,
		"file with the bearer token that admin-addr requires, except for health and metrics; reread at each request")
	f.StringVar(&c.AdminCert, "admin-cert", c.AdminCert, "PEM file: TLS certificate of admin-addr")
	f.StringVar(&c.AdminKey, "admin-key", c.AdminKey, "PEM file: private key of admin-cert")
	f.BoolVar(&c.ConsoleAllowRemote, "console-allow-remote", c.ConsoleAllowRemote,
		"serve the console without a login although admin-addr is not a loopback address; for containers whose port is published on 127.0.0.1 only")
	loginFlags(f, c)
	f.StringVar(&c.RegistryAddr, "registry-addr", c.RegistryAddr,
		"listen address of the schema registry, host:port (usually port 8081), with the security of kafka-addr; empty disables it")
	f.BoolVar(&c.RegistryIfFree, "registry-if-free", c.RegistryIfFree, "start without the schema registry if registry-addr is in use")
	f.StringVar(&c.CatalogAddr, "catalog-addr", c.CatalogAddr,
		"listen address of the Iceberg REST catalog, host:port, with the security of kafka-addr; empty disables it")
	consoleFlags(f, c)
	bucketFlags(f, c)
	f.BoolVar(&c.Replica, "replica", c.Replica, "run as a read replica: serve a cluster from its bucket, read-only")
	f.StringVar(&c.ReplicaOf, "replica-of", c.ReplicaOf, "ID of the cluster that a read replica serves; optional if the bucket holds only one")
	f.StringSliceVar(&c.ReplicaTopics, "replica-topics", c.ReplicaTopics,
		"topics that a read replica follows, as names or patterns such as orders-*, the same on all its brokers; empty follows all; a list")
	f.BoolVar(&c.AutoCreateTopics, "auto-create-topics", c.AutoCreateTopics, "create a topic when a client first uses it")
	f.DurationVar(&c.GroupInitialDelay, "group-initial-delay", c.GroupInitialDelay,
		"how long a new consumer group waits for more members before the first rebalance")
	f.StringToStringVar(&c.KafkaProperties, "kafka-properties", c.KafkaProperties,
		"Kafka broker properties for groups, offsets and topic defaults, by their Kafka names, such as group.max.size=200,log.retention.hours=24")
	f.Int32Var(&c.DefaultPartitions, "default-partitions", c.DefaultPartitions, "number of partitions if a new topic does not specify it")
	f.Int16Var(&c.DefaultReplicationFactor, "default-replication-factor", c.DefaultReplicationFactor,
		"replication factor if a new topic does not specify it; 0 means 3, or the number of seeds if that is smaller")
	resourceFlags(f, c)
}

// bucketFlags defines the settings of the bucket, and the keys to it that engines get.
func bucketFlags(f *pflag.FlagSet, c *server.Config) {
	f.StringVar(&c.Bucket, "bucket", c.Bucket, "object store, "+objstore.Forms+"; empty stores everything on local disks only")
	f.StringVar(&c.BucketAccessKey, "bucket-access-key", c.BucketAccessKey, "access key of the bucket; on Azure, the name of the storage account")
	f.StringVar(&c.BucketSecretKey, "bucket-secret-key", c.BucketSecretKey, "secret key of the bucket; on Azure, an account key or a SAS token")
	f.StringVar(&c.BucketKeysFile, "bucket-keys-file", c.BucketKeysFile,
		"YAML file that lists the buckets to which 'tidewater bucket move' may lead, with their keys; read when a move names one, and need not exist before")
	f.StringVar(&c.BucketPricesFile, "bucket-prices-file", c.BucketPricesFile,
		"YAML file with the store's prices, as for 'tidewater bucket inventory --prices'; adds cost estimates to the metrics; read at the start")
	f.IntVar(&c.BucketCheckRequestsPerHour, "bucket-check-requests-per-hour", c.BucketCheckRequestsPerHour,
		"maximum request rate of the background check for missing and damaged objects, which one broker runs; 0 disables the check")
	f.StringVar(&c.MetadataKeyFile, "metadata-key-file", c.MetadataKeyFile,
		"file with the keys that encrypt users' passwords in the bucket, the same on all brokers, restores and read replicas; "+
			"the first line encrypts, all lines decrypt; reread when it changes; without it the bucket has no passwords")
	f.StringVar(&c.CatalogAccessKey, "catalog-access-key", c.CatalogAccessKey,
		"access key that the catalog passes to query engines; not on a cluster with logins or ACLs, see catalog-share-bucket-key")
	f.StringVar(&c.CatalogSecretKey, "catalog-secret-key", c.CatalogSecretKey, "secret key that the catalog passes to query engines")
	f.BoolVar(&c.CatalogShareBucketKey, "catalog-share-bucket-key", c.CatalogShareBucketKey,
		"pass catalog-access-key to engines even if the cluster has logins or ACLs; every user who logs in can then read all tables")
	f.StringVar(&c.CatalogS3Endpoint, "catalog-s3-endpoint", c.CatalogS3Endpoint,
		"endpoint of the store that the catalog passes to query engines, http://HOST:PORT; empty uses the endpoint in bucket")
}

// resourceFlags declares the flags for memory, background work and its timing.
func resourceFlags(f *pflag.FlagSet, c *server.Config) {
	f.Var((*byteCount)(&c.Memory), "memory", "memory budget for requests, recent records and table writing, such as 512MiB")
	f.Var((*byteCount)(&c.CacheBytes), "cache-bytes", "maximum size of the disk cache for data read from the bucket")
	f.Var((*byteCount)(&c.ScrubBytesPerSecond), "scrub-bytes-per-second",
		"maximum read rate of the daily check that finds and repairs corrupt segments; 0 disables the check")
	f.Var((*byteCount)(&c.CompactionBytesPerSecond), "compaction-bytes-per-second", "maximum read and write rate of log compaction; 0 disables compaction")
	f.DurationVar(&c.BalanceAfter, "balance-after", c.BalanceAfter, "how long the load must be uneven before partitions move to even it out")
	_ = f.MarkHidden("balance-after") // only tests are in such a hurry
	f.DurationVar(&c.TailEvery, "tail-every", c.TailEvery, "interval between uploads of the newest records to the bucket; a restore can lose this much")
	f.DurationVar(&c.RestoreWindow, "restore-window", c.RestoreWindow,
		"how far back 'restore --at' can go; segments that retention removes stay in the bucket this long; 0 uses delete-grace")
	f.DurationVar(&c.DeleteGrace, "delete-grace", c.DeleteGrace, "how long unreferenced objects stay in the bucket before they are deleted")
}

// loginFlags declares the keys of SASL, and of the console's login at an OpenID provider.
func loginFlags(f *pflag.FlagSet, c *server.Config) {
	f.StringSliceVar(&c.SASLMechanisms, "sasl-mechanisms", c.SASLMechanisms,
		"enabled SASL mechanisms: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER; a list")
	f.StringVar(&c.SASLUsersFile, "sasl-users-file", c.SASLUsersFile,
		"file with additional users of this broker, such as the first administrator, one NAME:PASSWORD per line; reread at each login")
	f.StringVar(&c.SASLIssuer, "sasl-issuer", c.SASLIssuer, "URL of the OpenID provider that issues OAUTHBEARER tokens, https://...")
	f.StringVar(&c.SASLAudience, "sasl-audience", c.SASLAudience, "expected token audience; empty disables the check")
	f.StringVar(&c.SASLClaim, "sasl-claim", c.SASLClaim, "token claim that contains the user name")
	f.StringVar(&c.SASLGroupsClaim, "sasl-groups-claim", c.SASLGroupsClaim,
		"token claim that lists the user's groups, which can be members of roles, such as groups or realm_access.roles; empty ignores groups")
	f.DurationVar(&c.SASLSession, "sasl-session", c.SASLSession,
		"how long a login is valid before the client must authenticate again; 0 means until the connection closes")

	o := &c.ConsoleOIDC
	f.StringVar(&c.ConsoleURL, "console-url", c.ConsoleURL, "URL at which browsers reach the console, https://HOST:PORT, "+
		"with a path if a reverse proxy serves it below one; the OpenID provider sends them back to /login/oidc/callback below it")
	f.StringVar(&o.Issuer, "console-oidc-issuer", o.Issuer,
		"URL or discovery URL of the OpenID provider at which people log in to the console, https://...; empty disables this login")
	f.StringVar(&o.ClientID, "console-oidc-client-id", o.ClientID, "client ID of the console at the OpenID provider")
	f.StringVar(&o.ClientSecret, "console-oidc-client-secret", o.ClientSecret,
		"client secret of the console; set it in the environment, since other users of the machine can read a command line")
	f.StringVar(&o.ClientSecretFile, "console-oidc-client-secret-file", o.ClientSecretFile, "file with the client secret of the console; reread at each login")
	f.StringSliceVar(&o.Scopes, "console-oidc-scopes", o.Scopes, "scopes that the console requests in addition to openid; a list")
	f.StringVar(&o.Claim, "console-oidc-claim", o.Claim,
		"ID token claim that contains the user name; people must not be able to choose its value; email requires email_verified")
	f.StringVar(&o.GroupsClaim, "console-oidc-groups-claim", o.GroupsClaim,
		"ID token claim that lists the user's groups, which can be members of roles; empty ignores groups")
}

// consoleFlags declares the names by which browsers reach the console, and what it manages.
func consoleFlags(f *pflag.FlagSet, c *server.Config) {
	f.StringSliceVar(&c.HTTPHosts, "http-hosts", c.HTTPHosts, "additional host names by which HTTP clients reach this broker on loopback addresses, "+
		"and its console on any address, such as the name that a proxy forwards; a list")
	f.StringSliceVar(&c.ConnectClusters, "connect-clusters", c.ConnectClusters,
		"Kafka Connect clusters that the console manages, NAME=URL of a worker's REST API; repeat a name for more workers; a list")
	f.StringVar(&c.ConnectKeysFile, "connect-keys-file", c.ConnectKeysFile,
		"YAML file with the logins and certificates for connect-clusters; reread at each request")
	w := &c.ConsoleWatch
	f.StringSliceVar(&w.Replicas, "console-replicas", w.Replicas, "read replicas that the console shows, NAME=URL of a broker's admin address; a list")
	f.StringVar(&w.DrillMetrics, "console-drill-metrics", w.DrillMetrics,
		"path or URL of the --metrics-file of a restore drill, whose result the console shows")
	f.StringVar(&w.CA, "console-watch-ca", w.CA,
		"PEM file with the certificate authorities for https in console-replicas and console-drill-metrics; empty uses those of the system")
}

// fillConfig sets every flag that the command line does not have, from the environment or else from
// the configuration file.
func fillConfig(c *cobra.Command, path string) error {
	file, err := readConfigFile(path)
	if err != nil {
		return err
	}
	var faults []error
	known := flagNames(c)
	warnOfVariables(c, known)
	c.Flags().VisitAll(func(f *pflag.Flag) {
		value, source, ok := file[f.Name], path, false
		if _, ok = file[f.Name]; ok {
			delete(file, f.Name)
		}
		name := variable(f.Name)
		if v, set := os.LookupEnv(name); set {
			value, source, ok = v, name, true
		}
		if f.Changed || !ok || value == "" && f.Value.Type() == mapFlag {
			return // such a flag takes no empty list
		}
		if err := f.Value.Set(value); err != nil {
			if number := (*strconv.NumError)(nil); errors.As(err, &number) {
				err = fmt.Errorf("%q is not a number: %w", number.Num, number.Err)
			}
			faults = append(faults, fmt.Errorf("%s: %s: %w", source, f.Name, err))
		}
	})
	for _, key := range slices.Sorted(maps.Keys(file)) {
		faults = append(faults, fmt.Errorf("%s: unknown key %q%s (see '%s --help')", path, key, didYouMean(key, known), c.CommandPath()))
	}
	if len(faults) > 0 {
		return usageError{errors.Join(faults...)}
	}
	return nil
}

const variablePrefix = "TIDEWATER_"

// variable is the name that a key has in the environment.
func variable(key string) string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

// warnOfVariables names those that look like a key with a typing error. They are
// no faults: Kubernetes sets TIDEWATER_PORT for a service of the name tidewater.
func warnOfVariables(c *cobra.Command, keys []string) {
	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = variable(key)
	}
	for _, set := range os.Environ() {
		name, _, _ := strings.Cut(set, "=")
		if !strings.HasPrefix(name, variablePrefix) || slices.Contains(names, name) {
			continue
		}
		if meant := didYouMean(name, names); meant != "" {
			fmt.Fprintf(c.ErrOrStderr(), "unknown environment variable %s is ignored%s\n", name, meant)
		}
	}
}

func readConfigFile(path string) (map[string]string, error) {
	explicit := path != ""
	if !explicit {
		path = configFile
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) && !explicit {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	var raw map[string]any
	if err := yaml.Unmarshal(text, &raw); err != nil {
		return nil, usageError{fmt.Errorf("read configuration %s: %w", path, err)}
	}
	keys := make(map[string]string, len(raw))
	for k, v := range raw {
		keys[k] = configText(v)
	}
	return keys, nil
}

// configText is a value of the file as a flag takes it: a list with commas, a map as a
// list of NAME=VALUE, and nothing where a key has no value.
func configText(v any) string {
	if v == nil {
		return ""
	}
	if m, ok := v.(map[string]any); ok {
		var pairs []any
		for _, name := range slices.Sorted(maps.Keys(m)) {
			pairs = append(pairs, fmt.Sprintf("%s=%v", name, m[name]))
		}
		v = pairs
	}
	list, ok := v.([]any)
	if !ok {
		return fmt.Sprint(v)
	}
	items := make([]string, len(list))
	for i, one := range list {
		if items[i] = fmt.Sprint(one); strings.ContainsAny(items[i], ",\"") {
			items[i] = `"` + strings.ReplaceAll(items[i], `"`, `""`) + `"`
		}
	}
	return strings.Join(items, ",")
}
