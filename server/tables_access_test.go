package server

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/catalog"
	"tidewater/catalog/rest"
)

// securedTables is a secured broker with a bucket, on which alice may read the topic hers, and two
// topics have tables.
type securedTables struct {
	*node
	signer *signer
	admin  *kadm.Client
}

func newSecuredTables(t *testing.T, change func(*Config)) *securedTables {
	t.Helper()
	w, s := newWorld(t), newSigner(t)
	cfg, bucket := s.secureConfig(), w.config()
	cfg.Bucket, cfg.BucketAccessKey, cfg.BucketSecretKey, cfg.CatalogAddr = bucket.Bucket, bucket.BucketAccessKey, bucket.BucketSecretKey, "127.0.0.1:0"
	cfg.CatalogAccessKey, cfg.CatalogSecretKey = w.store.AccessKey(), w.store.SecretKey()
	if change != nil {
		change(&cfg)
	}
	n := &securedTables{node: openNode(t, cfg), signer: s}
	n.client, n.admin = openClient(t, n.KafkaAddr(), s.as("admin", "first secret")...)
	n.node.admin = n.admin
	n.password("alice", "pencil")
	for _, topic := range []string{"hers", "theirs"} {
		n.topic(topic, 1, withTable())
		n.fill(topic, 0, 0, 1)
	}
	n.allow("hers", kadm.OpRead)
	return n
}

func (n *securedTables) password(user, password string) {
	n.t.Helper()
	done, err := n.admin.AlterUserSCRAMs(n.t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: user, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password}})
	if err != nil || done[user].Err != nil {
		n.t.Fatalf("set a password: %+v, %v", done, err)
	}
}

func (n *securedTables) allow(topic string, operations ...kadm.ACLOperation) {
	n.t.Helper()
	pattern := kadm.ACLPatternLiteral
	if strings.HasSuffix(topic, ".") {
		pattern = kadm.ACLPatternPrefixed
	}
	made, err := n.admin.CreateACLs(n.t.Context(), kadm.NewACLs().Topics(topic).ResourcePatternType(pattern).Allow("User:alice").Operations(operations...))
	if err != nil || made[0].Err != nil {
		n.t.Fatalf("give rights: %+v, %v", made, err)
	}
}

func (n *securedTables) http() *http.Client {
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: n.signer.pool}}}
	n.t.Cleanup(c.CloseIdleConnections)
	return c
}

// as opens the catalog with a user's name and password.
func (n *securedTables) as(credential string) (*rest.Client, error) {
	return rest.Open(n.t.Context(), rest.Config{URI: "https://" + n.CatalogAddr(), Credential: credential, HTTP: n.http()})
}

func (n *securedTables) mustOpen(credential string) *rest.Client {
	n.t.Helper()
	c, err := n.as(credential)
	if err != nil {
		n.t.Fatal(err)
	}
	return c
}

// token logs in as many engines do, and returns the token.
func (n *securedTables) token(user, password string) string {
	n.t.Helper()
	answer, err := n.http().PostForm("https://"+n.CatalogAddr()+"/v1/oauth/tokens",
		url.Values{"grant_type": {"client_credentials"}, "client_id": {user}, "client_secret": {password}})
	if err != nil {
		n.t.Fatal(err)
	}
	defer answer.Body.Close()
	var got struct {
		Token string `json:"access_token"`
	}
	if err := json.NewDecoder(answer.Body).Decode(&got); err != nil || got.Token == "" {
		n.t.Fatalf("log in: %d, %v", answer.StatusCode, err)
	}
	return got.Token
}

func topicTable(name string) catalog.Ident {
	return catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: name}
}

// On a secured cluster, the catalog has the logins of the cluster, and the ACLs of a topic decide
// who uses its table.
func TestCatalogHasTheSecurityOfKafka(t *testing.T) {
	n := newSecuredTables(t, nil)
	for _, credential := range []string{"", "alice:pen", "bob:pencil", "alice"} {
		if _, err := n.as(credential); !errors.Is(err, catalog.ErrDenied) {
			t.Errorf("with %q the catalog opens: %v", credential, err)
		}
	}
	if _, err := rest.Open(t.Context(), rest.Config{URI: "http://" + n.CatalogAddr(), Credential: "alice:pencil"}); err == nil {
		t.Error("the catalog opens without TLS")
	}

	token, err := rest.Open(t.Context(), rest.Config{URI: "https://" + n.CatalogAddr(), Token: n.token("alice", "pencil"), HTTP: n.http()})
	if err != nil {
		t.Fatal(err)
	}
	boss, alice := n.mustOpen("admin:first secret"), n.mustOpen("alice:pencil")
	for _, name := range []string{"hers", "theirs"} {
		until(t, "the topics have tables", func() error { _, err := boss.LoadTable(t.Context(), topicTable(name)); return err })
	}
	loaded, err := alice.LoadTable(t.Context(), topicTable("hers"))
	if err != nil {
		t.Fatal(err)
	}
	if key := loaded.Config["s3.access-key-id"] + loaded.Config["s3.secret-access-key"]; key != "" {
		t.Errorf("a reader of one topic gets the key of the bucket: %s", key)
	}
	if seen, err := alice.ListTables(t.Context(), catalog.Namespace{"topics"}); err != nil || len(seen) != 1 || seen[0].Name != "hers" {
		t.Errorf("alice sees %v, %v", seen, err)
	}
	for what, err := range map[string]error{
		"read":     second(alice.LoadTable(t.Context(), topicTable("theirs"))),
		"write":    third(alice.CommitTable(t.Context(), topicTable("hers"), nil, nil)),
		"drop":     alice.DropTable(t.Context(), topicTable("hers"), true),
		"rename":   alice.RenameTable(t.Context(), topicTable("hers"), topicTable("x"), loaded.Metadata.TableUUID()),
		"create":   second(alice.CreateTable(t.Context(), catalog.CreateRequest{Ident: topicTable("x"), Schema: oneColumn()})),
		"make one": alice.EnsureNamespace(t.Context(), catalog.Namespace{"ours"}, nil),
	} {
		if !errors.Is(err, catalog.ErrDenied) || !strings.Contains(err.Error(), "User:alice needs an ACL") {
			t.Errorf("%s without a right: %v", what, err)
		}
	}

	// The rights of a producer change no table. No right lets her configure the engines of others.
	n.allow("hers", kadm.OpWrite, kadm.OpCreate)
	wantRefusal(t, third(alice.CommitTable(t.Context(), topicTable("hers"), nil, nil)), "operation Alter")
	wantRefusal(t, second(alice.CreateTable(t.Context(), catalog.CreateRequest{Ident: topicTable("hers__dlq"), Schema: oneColumn()})), "operation Alter")
	n.allow("hers", kadm.OpAlter)
	steer := []icetable.Update{icetable.NewSetPropertiesUpdate(ice.Properties{"s3.signer.uri": "http://elsewhere"})}
	wantRefusal(t, third(alice.CommitTable(t.Context(), topicTable("hers"), nil, steer)), "catalog-table-properties")

	// A namespace of her own, by one ACL on its prefix.
	n.allow("ours.", kadm.OpAll)
	if err := alice.EnsureNamespace(t.Context(), catalog.Namespace{"ours"}, nil); err != nil {
		t.Fatal(err)
	}
	own := catalog.Ident{Namespace: catalog.Namespace{"ours"}, Name: "t"}
	if _, err := alice.CreateTable(t.Context(), catalog.CreateRequest{Ident: own, Schema: oneColumn()}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := alice.CommitTable(t.Context(), own, nil, nil); err != nil {
		t.Error(err)
	}
	if err := alice.DropTable(t.Context(), own, true); err != nil {
		t.Error(err)
	}

	// A renamed table stays protected by the ACLs of its topic.
	if err := boss.RenameTable(t.Context(), topicTable("theirs"), own, [16]byte{}); err != nil {
		t.Fatal(err)
	}
	if _, err := alice.LoadTable(t.Context(), own); !errors.Is(err, catalog.ErrDenied) {
		t.Errorf("a table of another topic is readable under a name of her own: %v", err)
	}

	// A new secret ends all tokens. A client with a password gets another one.
	if err := n.controller.RotateSecret(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, second(token.LoadTable(t.Context(), topicTable("hers"))), "signature is wrong")
	if token, err = rest.Open(t.Context(), rest.Config{URI: "https://" + n.CatalogAddr(), Token: n.token("alice", "pencil"), HTTP: n.http()}); err != nil {
		t.Fatal(err)
	}

	// A token stays valid when the broker restarts, but not when its user gets another password.
	cfg := n.cfg
	cfg.CatalogAddr = n.CatalogAddr()
	n.close()
	n.node = openNode(t, cfg)
	n.client, n.admin = openClient(t, n.KafkaAddr(), n.signer.as("admin", "first secret")...)
	if _, err := token.LoadTable(t.Context(), topicTable("hers")); err != nil {
		t.Errorf("a token after a restart: %v", err)
	}
	n.password("alice", "another")
	if _, err := token.LoadTable(t.Context(), topicTable("hers")); !errors.Is(err, catalog.ErrDenied) {
		t.Errorf("a token outlives its password: %v", err)
	}
	if _, err := alice.LoadTable(t.Context(), topicTable("hers")); !errors.Is(err, catalog.ErrDenied) {
		t.Errorf("an old password: %v", err)
	}
}

// The key of the bucket is only handed out where the operator says so once more, and only to who
// logged in.
func TestCatalogSharesTheBucketKeyIfTold(t *testing.T) {
	n := newSecuredTables(t, func(c *Config) { c.CatalogShareBucketKey = true })
	if n.logged.count("the catalog passes catalog-access-key to every user who logs in") == 0 {
		t.Error("the log does not warn")
	}
	alice := n.mustOpen("alice:pencil")
	until(t, "a table comes with the key", func() error {
		loaded, err := alice.LoadTable(t.Context(), topicTable("hers"))
		if err == nil && loaded.Config["s3.access-key-id"] == "" {
			t.Fatal("there is no key")
		}
		return err
	})
	if _, err := n.as(""); !errors.Is(err, catalog.ErrDenied) {
		t.Errorf("without a login: %v", err)
	}
}

func oneColumn() *ice.Schema {
	return ice.NewSchema(0, ice.NestedField{ID: 1, Name: "a", Type: ice.PrimitiveTypes.Int32})
}

func second[A any](_ A, err error) error        { return err }
func third[A, B any](_ A, _ B, err error) error { return err }
