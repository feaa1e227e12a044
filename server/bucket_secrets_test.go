package server

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/access"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
)

// secretWorld is a bucket with clusters whose clients log in.
type secretWorld struct {
	*world
	users string // sasl-users-file with the administrator
}

func newSecretWorld(t *testing.T) *secretWorld {
	w := &secretWorld{newWorld(t), filepath.Join(t.TempDir(), "users")}
	if err := os.WriteFile(w.users, []byte("admin:admin's\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return w
}

// keys writes a file of keys.
func (w *secretWorld) keys(lines ...string) string {
	w.t.Helper()
	path := filepath.Join(w.t.TempDir(), "keys")
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return path
}

const (
	firstKey  = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	secondKey = "Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA="
)

func (w *secretWorld) config(keyFile string) Config {
	cfg := w.world.config()
	cfg.CatalogAddr, cfg.MetadataKeyFile = "", keyFile
	cfg.KafkaSecurity, cfg.SASLUsersFile, cfg.Authorization, cfg.SuperUsers = "SASL_PLAINTEXT", w.users, true, []string{"User:admin"}
	return cfg
}

// source is a cluster with the user billing, who may read the topic t and not the topic other; both
// are in the bucket.
func (w *secretWorld) source(cfg Config) *node {
	t := w.t
	t.Helper()
	n := openNode(t, cfg)
	n.client, n.admin = openClient(t, n.KafkaAddr(), loginAs("admin", "admin's")...)
	for _, topic := range []string{"t", "other"} {
		n.topic(topic, 1, tiered())
		n.fill(topic, 0, 0, 3)
	}
	if done, err := n.admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512, Iterations: 8192, Password: "letmein"}}); err != nil || done["billing"].Err != nil {
		t.Fatalf("create a user: %+v, %v", done, err)
	}
	if made, err := n.admin.CreateACLs(t.Context(), kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:billing").
		Operations(kadm.OpRead)); err != nil || made[0].Err != nil {
		t.Fatalf("give rights: %+v, %v", made, err)
	}
	n.untilInBucket()
	until(t, "the bucket knows the user", func() error {
		m, err := manifest.NewestMetadata(t.Context(), n.bucket.Store(), n.bucket.Layout())
		if err == nil && !bytes.Contains(m.Blob, []byte("User:billing")) {
			err = errors.New("billing's ACL is not there")
		}
		return err
	})
	return n
}

// billing returns what happens when billing reads the end of a topic.
func billing(t *testing.T, addr, topic string) error {
	t.Helper()
	_, admin := openClient(t, addr, loginAs("billing", "letmein")...)
	ends, err := admin.ListEndOffsets(t.Context(), topic)
	if err == nil {
		err = ends.Error()
	}
	return err
}

// No object of the bucket has anything with which its readers could guess a password, with a key
// and without.
func TestBucketHasNoPasswords(t *testing.T) {
	w := newSecretWorld(t)
	cfg := w.config("")
	n := w.source(cfg)
	credentials := n.controller.View().Credentials()
	if len(credentials) != 1 {
		t.Fatalf("%d credentials", len(credentials))
	}
	readable := func() (found []string) {
		for _, object := range w.objects("") {
			body, err := os.ReadFile(object)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
			for _, secret := range [][]byte{credentials[0].Salt, credentials[0].StoredKey, credentials[0].ServerKey} {
				if bytes.Contains(body, secret) && !slices.Contains(found, object) {
					found = append(found, object)
				}
			}
		}
		return found
	}
	if found := readable(); len(found) > 0 {
		t.Errorf("passwords can be guessed from %v", found)
	}
	// The search above does find secrets in an object that has them.
	m, err := manifest.NewestMetadata(t.Context(), n.bucket.Store(), n.bucket.Layout())
	if err != nil {
		t.Fatal(err)
	}
	old := n.controller.View().EncodeWithSecrets()
	layout, store := n.bucket.Layout(), n.bucket.Store()
	n.close()
	m.Number, m.Blob = m.Number+1, old
	if err := manifest.PutNew(t.Context(), store, layout.Metadata(m.Number), m.AppendTo(nil)); err != nil {
		t.Fatal(err)
	}
	if found := readable(); len(found) != 1 {
		t.Fatalf("the test does not find readable passwords: %v", found)
	}
}

// A restore brings back the users' passwords if it has the cluster's key. Without the key it
// refuses before it fences the cluster, or names the users that need new passwords. Nobody can log
// in as one of them.
func TestRestoredUsersNeedTheKey(t *testing.T) {
	w := newSecretWorld(t)
	w.source(w.config(w.keys(firstKey))).close()

	wrong := w.config(w.keys(secondKey))
	if _, err := Restore(t.Context(), wrong, takeOver, nil); err == nil || !strings.Contains(err.Error(), "metadata-key-file") ||
		!strings.Contains(err.Error(), "billing") {
		t.Fatalf("restore with another key: %v", err)
	}
	right := w.config(w.keys(secondKey, firstKey)) // the key is being changed
	report, err := Restore(t.Context(), right, takeOver, nil)
	if err != nil || len(report.NewPasswords) > 0 || report.Incarnation != 2 {
		t.Fatalf("restore with the key: %+v, %v", report, err)
	}
	n := openNode(t, right)
	if err := billing(t, n.KafkaAddr(), "t"); err != nil {
		t.Errorf("billing after the restore: %v", err)
	}
	n.close()

	without := offline.RestoreOptions{TakeOver: true, WithoutPasswords: true}
	wrong.MetadataKeyFile = ""
	if report, err = Restore(t.Context(), wrong, without, nil); err != nil || !slices.Equal(report.NewPasswords, []string{"billing"}) {
		t.Fatalf("restore without the key: %+v, %v", report, err)
	}
	n = openNode(t, wrong)
	if err := billing(t, n.KafkaAddr(), "t"); !errors.Is(err, kerr.SaslAuthenticationFailed) {
		t.Errorf("billing has no password after the restore: %v", err)
	}
	_, admin := openClient(t, n.KafkaAddr(), loginAs("admin", "admin's")...)
	if done, err := admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512, Iterations: 8192, Password: "letmein"}}); err != nil || done["billing"].Err != nil {
		t.Fatalf("a new password: %+v, %v", done, err)
	}
	if err := billing(t, n.KafkaAddr(), "t"); err != nil {
		t.Errorf("billing with a new password: %v", err)
	}
}

// A read replica does not open what its source protects: it refuses to serve without logins, it has
// its own users, and with the source's key also the source's, who may do there what they may do
// here.
func TestReadReplicaIsNoOpenDoor(t *testing.T) {
	w := newSecretWorld(t)
	source := w.source(w.config(w.keys(firstKey)))
	replica := func(change func(*Config)) Config {
		cfg := w.config("")
		cfg.Replica = true
		change(&cfg)
		return cfg
	}
	open := replica(func(c *Config) { c.KafkaSecurity, c.Authorization, c.SuperUsers = "PLAINTEXT", false, nil })
	if b, err := Open(t.Context(), open, source.log); !errors.Is(err, access.ErrOpenReplica) {
		if err == nil {
			_ = b.Close()
		}
		t.Errorf("a replica without logins: %v", err)
	}
	for _, c := range []struct {
		name          string
		keys          string
		seen, foreign error
	}{
		{"without the key", "", kerr.SaslAuthenticationFailed, kerr.SaslAuthenticationFailed},
		{"with the key", w.keys(firstKey), nil, kerr.TopicAuthorizationFailed},
	} {
		n := openNode(t, replica(func(cfg *Config) { cfg.MetadataKeyFile = c.keys }))
		if err := billing(t, n.KafkaAddr(), "t"); !errors.Is(err, c.seen) {
			t.Errorf("%s: billing reads its topic: %v", c.name, err)
		}
		if err := billing(t, n.KafkaAddr(), "other"); !errors.Is(err, c.foreign) {
			t.Errorf("%s: billing reads another topic: %v", c.name, err)
		}
		_, admin := openClient(t, n.KafkaAddr(), loginAs("admin", "admin's")...)
		if topics, err := admin.ListTopics(t.Context()); err != nil || len(topics) != 2 {
			t.Errorf("%s: the replica's own user sees %v, %v", c.name, topics.Names(), err)
		}
		n.close()
	}
}

// Shows that a replica which would not enforce the source's ACLs is not promoted.
func TestPromoteKeepsAuthorization(t *testing.T) {
	w := newSecretWorld(t)
	w.source(w.config(w.keys(firstKey)))
	cfg := w.config("")
	cfg.Replica, cfg.Authorization, cfg.SuperUsers = true, false, nil
	o := patient()
	o.WithoutPasswords, o.WithoutTopics = true, []string{"*"}
	wantRefusal(t, openNode(t, cfg).tryPromote(o), "ACLs", "authorization")
}
