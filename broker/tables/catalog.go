package tables

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables/catalogauth"
	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/catalog/server"
	"tidewater/iceberg/history"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// EngineAccess is what the catalog tells query engines about the bucket.
type EngineAccess struct {
	// Endpoint is where engines reach the bucket. Empty is the broker's own endpoint.
	Endpoint string
	// AccessKey and SecretKey are a key for engines (catalog-access-key). Empty hands out none.
	AccessKey, SecretKey string
	// Role and STSEndpoint are catalog-role-arn and catalog-sts-endpoint for this bucket.
	Role, STSEndpoint string
	// BrokerAccessKey and BrokerSecretKey sign for engines, and never reach them. Empty uses the keys
	// of the process.
	BrokerAccessKey, BrokerSecretKey string
	// Settings has what is the same for all buckets. The fields above replace theirs.
	Settings Settings
}

// openCatalog opens the catalog with the security of the cluster.
func (t *Tables) openCatalog(p *openedWarehouse) (*server.Server, error) {
	cfg := catalogConfig(&p.Bucket, p.Store, t.cfg.Layout)
	cfg.ClientConfig, cfg.Moved, cfg.Memory = t.clientConfig(&p.Warehouse), p.Moved, t.cfg.Memory
	if p.Engines.Endpoint != "" {
		cfg.InnerEndpoint = p.Bucket.Endpoint
	}
	if t.cfg.Security != nil {
		security := *t.cfg.Security
		security.TopicOf, security.TopicsByTable = t.topicNameOf, func() map[string]string { return t.names.current(&t.cfg) }
		cfg.Access, cfg.Key = catalogauth.New(security), security.Key
		cfg.Secured, cfg.MoreProperties = true, p.Engines.Settings.CatalogTableProperties
	}
	t.keepFolders(&cfg)
	cfg.TopicOf, cfg.Amend = t.ownerNameOf, t.keepForRestore
	cfg.Admit, cfg.Log = auditlog.AdmitHTTP, t.cfg.Log
	if !t.readOnly {
		cfg.Freshen, cfg.Replay, cfg.Detached, cfg.Unwritten = t.freshenLoad, t.replay, t.whyDetached, t.whyUnwritten
		cfg.Changed = t.reportChange
	}
	// A broker that cannot reach such tables still says where they are.
	cfg.External, cfg.ExternalTables = t.external.load, t.external.list
	if !t.readOnly && t.external.catalogs.Has(external.REST) {
		cfg.ClientConfig[catalog.ConfigExternal] = "true"
	}
	cfg.ReadOnly = t.readOnly
	cfg.Delegated = auditAccess(t.cfg.Audit)
	// Tables must work all the same. The operator learns of the fault from the cluster's status.
	if p.vending = delegate(&cfg, &p.Warehouse); p.vending.fault != nil {
		t.cfg.Log.Warn("catalog-credentials does not fit the bucket; engines may need credentials of their own", "error", p.vending.fault)
	}
	return server.New(cfg)
}

// keepForRestore returns the updates that keep a topic's table as it was before a user's commit.
func (t *Tables) keepForRestore(ident catalog.Ident, before, after icetable.Metadata) []icetable.Update {
	id, _ := snapshot.OwnerOf(after)
	topic := t.cfg.View().Topic(id)
	if topic == nil {
		return nil
	}
	s := t.cfg.Settings(topic)
	if !s.Iceberg.On() {
		return nil
	}
	return history.KeepBeforeChange(ident, Ident(topic.Name, s.Iceberg.Namespace), before, after, uint64(t.cfg.Layout.Incarnation), time.Now())
}

// keepFolders lets the catalog keep its reading of all tables' folders in the data directory.
func (t *Tables) keepFolders(cfg *server.Config) {
	dir := t.cfg.Keys
	if dir.Dir == "" || dir.Room == nil {
		return
	}
	path := filepath.Join(dir.Dir, datadir.FoldersFile)
	cfg.SavedFolders, _ = os.ReadFile(path) // it is only a cache
	cfg.SaveFolders = func(encoded []byte) {
		if !dir.Room(int64(len(encoded))) {
			return
		}
		if err := datadir.WriteFile(path, encoded); err != nil {
			t.cfg.Log.Warn("failed to save the folders of all tables", "error", err)
		}
	}
}

// catalogConfig configures the catalog of a cluster's incarnation.
func catalogConfig(bucket *objstore.Config, store objstore.Store, l manifest.Layout) server.Config {
	return server.Config{
		Store: store, Root: bucket.Root(), Prefix: l.Warehouse(), ClusterID: manifest.ClusterName(l.ClusterID), Incarnation: uint64(l.Incarnation),
		Now: time.Now, UUID: uuid.New, Concurrent: requests,
	}
}

// clientConfig returns the properties with which engines reach the bucket. A directory needs none.
func (t *Tables) clientConfig(p *Warehouse) map[string]string {
	b := &p.Bucket
	if b.Dir != "" {
		return map[string]string{}
	}
	accessKey, secretKey := t.engineKey(p)
	if b.Scheme != "" {
		return b.CloudProperties(p.Engines.Endpoint, secretKey)
	}
	used, _ := b.ForS3() // Iceberg's Java library refuses an empty region
	config := server.S3Client(cmp.Or(p.Engines.Endpoint, b.Endpoint), used.Region, accessKey, secretKey)
	// The style is that of the broker's endpoint. Another one may have no host name for the bucket.
	if b.VirtualHost && p.Engines.Endpoint == "" {
		config["s3.path-style-access"] = "false"
	}
	if b.SSE != "" {
		config["s3.sse.type"] = b.SSE
	}
	if b.KMSKey != "" {
		config["s3.sse.key"] = b.KMSKey
	}
	return config
}

// engineKey returns the bucket key that the catalog hands out. The key opens every table, so it
// would undo the ACLs. On a secured cluster only catalog-share-bucket-key hands it out, and only to
// clients that logged in.
func (t *Tables) engineKey(p *Warehouse) (access, secret string) {
	e, s := &p.Engines, t.cfg.Security
	switch {
	case e.AccessKey == "":
		return "", "" // for Azure, the secret alone opens the bucket
	case s == nil:
		return e.AccessKey, e.SecretKey
	case len(e.Settings.CatalogCredentials) > 0:
		return "", "" // engines get access to single tables instead
	case !e.Settings.CatalogShareBucketKey:
		t.cfg.Log.Warn("the catalog does not pass catalog-access-key to query engines, because the key reads tables that ACLs protect; " +
			"set catalog-credentials, give each engine a key of its own, or set catalog-share-bucket-key")
		return "", ""
	case s.Logins == nil && s.CertificateName == nil:
		t.cfg.Log.Warn("catalog-share-bucket-key has no effect: clients of kafka-addr do not log in, and the key is only for those who do")
		return "", ""
	}
	t.cfg.Log.Warn("the catalog passes catalog-access-key to every user who logs in; with it they can read all tables, whatever the ACLs say",
		"key", "catalog-share-bucket-key")
	return e.AccessKey, e.SecretKey
}

// tableNames are the names that topics' tables have, or may get, in one state of the cluster.
type tableNames struct {
	mu     sync.Mutex
	view   *cluster.View     // that topics was made from
	topics map[string]string // name of the topic by name of the table
}

// ownerNameOf returns the name of the topic that a table's metadata name. It is "" if the topic was
// deleted, or an engine has made the table.
func (t *Tables) ownerNameOf(m icetable.Metadata) string {
	if id, ok := snapshot.OwnerOf(m); ok {
		if topic := t.cfg.View().Topic(id); topic != nil {
			return topic.Name
		}
	}
	return ""
}

// topicNameOf returns the name of the topic whose ACLs apply to a table, "" if there is none.
func (t *Tables) topicNameOf(on server.Target) string {
	// The table itself comes before its name: it may have been renamed, and two topics may stand for
	// one name (a.b and a_b).
	if on.Topic != "" || on.View {
		return on.Topic
	}
	if on.Metadata != nil {
		return t.ownerNameOf(on.Metadata) // the broker that wrote the pointer may not have had the topic in its view
	}
	return t.topicNamed(on.Ident())
}

// topicNamed returns the name of the topic whose tables have or may get a name, or "".
func (t *Tables) topicNamed(ident catalog.Ident) string {
	return t.names.current(&t.cfg)[ident.String()]
}

// current returns the topics of the newest view. The map never changes.
func (n *tableNames) current(cfg *Config) map[string]string {
	v := cfg.View()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.view != v {
		n.view, n.topics = v, map[string]string{}
		for _, topic := range v.Topics() {
			s := cfg.Settings(topic)
			if !s.Iceberg.On() {
				continue
			}
			for i, name := range snapshot.Names(Ident(topic.Name, s.Iceberg.Namespace), topic.ID) {
				// The first is the table's, which counts more than the dead letters of another
				// topic.
				if _, taken := n.topics[name.String()]; i == 0 || !taken {
					n.topics[name.String()] = topic.Name
				}
			}
		}
	}
	return n.topics
}

// TakeOver takes the tables of all topics over from an older incarnation of the cluster, which may
// still run: from then on it cannot commit to them. A restore calls it, with the layout of the new
// incarnation.
func TakeOver(ctx context.Context, bucket *objstore.Config, store objstore.Store, l manifest.Layout, topics []*cluster.Topic) error {
	var names []catalog.Ident
	for _, t := range topics {
		// A topic with faults may still have a table.
		if s := t.OwnSettings(); s.Iceberg.On() {
			names = append(names, snapshot.Names(Ident(t.Name, s.Iceberg.Namespace), t.ID)...)
		}
	}
	tables, err := server.New(catalogConfig(bucket, store, l))
	if err != nil {
		return fmt.Errorf("open catalog: %w", err)
	}
	return tables.TakeOver(ctx, names...)
}
