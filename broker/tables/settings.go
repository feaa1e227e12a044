package tables

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"tidewater/catalog/external"
	"tidewater/catalog/vend"
	"tidewater/internal/setting"
	"tidewater/internal/topicconfig"
)

// The values of catalog-credentials.
const credentialsSTS, credentialsSign = "sts", "sign"

// Settings say where the Iceberg catalog listens, and what it tells query engines about the bucket.
// They also limit the key indexes.
type Settings struct {
	// CatalogAddr serves the Iceberg REST catalog; empty disables it.
	CatalogAddr string
	// CatalogAccessKey and CatalogSecretKey are the keys that the catalog passes to query engines for
	// the bucket. If empty, engines need keys of their own.
	CatalogAccessKey string
	CatalogSecretKey string
	// CatalogShareBucketKey lets the catalog pass on that key even if clients log in or need ACLs.
	// Then all users who log in can read what the key can read, whatever the ACLs say.
	CatalogShareBucketKey bool
	// CatalogS3Endpoint is the bucket's endpoint for engines, http://host:port; if empty, it is that
	// of the broker. The two differ if engines are outside the network of brokers and store.
	CatalogS3Endpoint string
	// CatalogCredentials are the ways in which engines get access to the files of single tables:
	// credentialsSTS, credentialsSign, both or none.
	CatalogCredentials []string
	// CatalogRoleARN, CatalogSTSEndpoint and CatalogSessionLife are those of vend.SessionsConfig.
	CatalogRoleARN     string
	CatalogSTSEndpoint string
	CatalogSessionLife time.Duration
	// CatalogSTSTrustWriters is vend.SessionsConfig.TrustWriters.
	CatalogSTSTrustWriters bool
	// CatalogTableProperties is server.Config.MoreProperties.
	CatalogTableProperties []string
	// KeyIndexBytes limits the disk space for the key indexes of all tables with one row per key.
	KeyIndexBytes int64
	// ExternalCatalogs are the catalogs that topics can choose for their tables, or publish them to.
	ExternalCatalogs external.Entries
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() {
	*s = Settings{CatalogAddr: "127.0.0.1:8181", CatalogSessionLife: time.Hour, KeyIndexBytes: 16 << 30}
}

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.CatalogAddr, "catalog-addr", s.CatalogAddr,
		"listen address of the Iceberg REST catalog, host:port, with the security of kafka-addr; empty disables it")
	f.StringVar(&s.CatalogAccessKey, "catalog-access-key", s.CatalogAccessKey,
		"access key that the catalog passes to query engines; not on a cluster with logins or ACLs, see catalog-share-bucket-key")
	f.StringVar(&s.CatalogSecretKey, "catalog-secret-key", s.CatalogSecretKey, "secret key that the catalog passes to query engines")
	f.BoolVar(&s.CatalogShareBucketKey, "catalog-share-bucket-key", s.CatalogShareBucketKey,
		"pass catalog-access-key to engines even if the cluster has logins or ACLs; every user who logs in can then read all tables")
	f.StringVar(&s.CatalogS3Endpoint, "catalog-s3-endpoint", s.CatalogS3Endpoint,
		"endpoint of the store that the catalog passes to query engines, http://HOST:PORT; empty uses the endpoint in bucket")
	f.StringSliceVar(&s.CatalogCredentials, "catalog-credentials", s.CatalogCredentials,
		"give engines access to the files of the tables that their user may use: sts (keys that expire), sign (remote signing), or both")
	f.StringVar(&s.CatalogRoleARN, "catalog-role-arn", s.CatalogRoleARN,
		"role that the broker assumes for catalog-credentials=sts; AWS requires one, MinIO does not")
	f.StringVar(&s.CatalogSTSEndpoint, "catalog-sts-endpoint", s.CatalogSTSEndpoint,
		"endpoint of STS, https://HOST; empty uses that of the bucket's region in AWS, or the endpoint in bucket")
	f.DurationVar(&s.CatalogSessionLife, "catalog-session-life", s.CatalogSessionLife,
		"how long the keys of catalog-credentials=sts are valid, 15m to 12h; they keep working that long after an ACL is removed")
	f.BoolVar(&s.CatalogSTSTrustWriters, "catalog-sts-trust-writers", s.CatalogSTSTrustWriters,
		"give keys for writing also on an old MinIO, where every user who may commit to one table can then overwrite the whole bucket")
	f.StringSliceVar(&s.CatalogTableProperties, "catalog-table-properties", s.CatalogTableProperties,
		"further table properties that a secured catalog accepts, each NAME or PREFIX*; the writers of a table set them for the engines of all its readers")
	f.Var((*setting.Bytes)(&s.KeyIndexBytes), "key-index-bytes",
		"maximum disk space for the key indexes of all upsert tables, 64 bytes for each key; a table without an index commits slowly")
	f.Var(&s.ExternalCatalogs, "external-catalogs",
		"Iceberg REST catalogs that topics can choose for their tables, and AWS Glue catalogs to publish to; a list of entries with name, uri and namespaces")
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.Address("catalog-addr", s.CatalogAddr)
	f.When(s.CatalogShareBucketKey && s.CatalogAccessKey == "",
		"catalog-share-bucket-key: there is no key to share: set catalog-access-key and catalog-secret-key")
	f.When(s.CatalogS3Endpoint != "" && !setting.IsURL(s.CatalogS3Endpoint, "http", "https"),
		"catalog-s3-endpoint: %q: want http://HOST:PORT or https://HOST", s.CatalogS3Endpoint)
	f.Of("external-catalogs", s.ExternalCatalogs.Validate())
	for _, way := range s.CatalogCredentials {
		f.When(way != credentialsSTS && way != credentialsSign, "catalog-credentials: %q: want sts, sign, or both", way)
	}
	f.When(len(s.CatalogCredentials) > 0 && s.CatalogShareBucketKey,
		"catalog-credentials: catalog-share-bucket-key would still give every user a key for all tables: remove one of the two")
	f.When((s.CatalogRoleARN+s.CatalogSTSEndpoint != "" || s.CatalogSTSTrustWriters) && !slices.Contains(s.CatalogCredentials, credentialsSTS),
		"catalog-role-arn, catalog-sts-endpoint, catalog-sts-trust-writers: they have no effect: set catalog-credentials to sts")
	f.When(s.CatalogSTSEndpoint != "" && !setting.IsURL(s.CatalogSTSEndpoint, "http", "https"),
		"catalog-sts-endpoint: %q: want http://HOST:PORT or https://HOST", s.CatalogSTSEndpoint)
	f.When(s.CatalogSessionLife < vend.LifeMin || s.CatalogSessionLife > vend.LifeMax, "catalog-session-life: %s: want 15m to 12h", s.CatalogSessionLife)
	return f.Err()
}

// ValidateFor returns the faults of settings that do not fit the URL of a bucket.
func (s *Settings) ValidateFor(bucket string) error {
	var f setting.Faults
	f.When(strings.HasPrefix(bucket, "gs://") && s.CatalogAccessKey != "",
		"catalog-access-key: gs:// has no access keys: remove it, and give each engine a service account")
	inCloud := strings.HasPrefix(bucket, "gs://") || strings.HasPrefix(bucket, "abfss://")
	for _, way := range s.CatalogCredentials {
		works := bucket == "" || strings.HasPrefix(bucket, "s3://") || way == credentialsSTS && inCloud
		f.When(!works, "catalog-credentials: %s does not work with this bucket: sts needs s3://, gs:// or abfss://, and sign needs s3://", way)
	}
	return f.Err()
}

// CheckCatalogs implements cluster.Config.CheckCatalogs.
func (s *Settings) CheckCatalogs(i *topicconfig.Iceberg) []topicconfig.Fault {
	kind, fault := external.REST, topicconfig.Fault{Name: topicconfig.TableCatalog, Value: i.Catalog}
	if i.Catalog == "" {
		kind, fault = external.Glue, topicconfig.Fault{Name: topicconfig.TablePublish, Value: i.Publish}
	}
	err := s.ExternalCatalogs.Allow(kind, fault.Value, i.Namespace)
	if err == nil {
		return nil
	}
	fault.Reason = err.Error()
	return []topicconfig.Fault{fault}
}
