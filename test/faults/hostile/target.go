package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/security/kerberos/kerberostest"
)

// The users of the target. A user's password is the name repeated 16 times.
const (
	admin     = "admin"
	bystand   = "alice"
	attacker  = "mallory"
	developer = "bob"
)

func password(user string) string { return strings.Repeat(user, 16) }

// Topics of the target. The attacker may read and write the topics with the prefix theirs, and may
// register schemas.
const (
	canaryTopic = "orders"
	theirs      = "m."
	tableTopic  = theirs + "table"
)

// addresses are where the target listens. The attacker reads them from a file in the target's
// directory.
type addresses struct{ S3, Kafka, KafkaTLS, Admin, RPC, Registry, Proxy, Catalog string }

// target is a broker with logins and ACLs, and its bucket.
type target struct {
	addresses
	dir       string
	memoryMiB int64
	processes *launch.Launcher
	broker    *run.Process
	// The uuid and the data files of the table of victimTopic, before the attack.
	victimID    string
	victimFiles map[string]bool
}

// startTimeout and stopTimeout limit how long a process may take to start and to exit.
const startTimeout, stopTimeout = time.Minute, time.Minute

// Files in the target's directory that the attacker reads.
const (
	addressFile    = "addresses.json"
	certificateDir = "certificates"
)

func startTarget(ctx context.Context, o options, dir string) (*target, error) {
	t := &target{dir: dir, memoryMiB: o.memoryMiB, processes: launch.New(o.binary, dir, startTimeout)}
	if err := run.FreeAddrs(&t.S3, &t.Kafka, &t.KafkaTLS, &t.Admin, &t.RPC, &t.Registry, &t.Proxy, &t.Catalog); err != nil {
		return t, err
	}
	return t, errors.Join(t.writeFiles(), t.start(ctx))
}

func (t *target) writeFiles() error {
	text, err := json.Marshal(t.addresses)
	if err != nil {
		return err
	}
	var users strings.Builder
	for _, user := range []string{admin, bystand, attacker, developer} {
		fmt.Fprintf(&users, "%s:%s\n", user, password(user))
	}
	return errors.Join(os.WriteFile(filepath.Join(t.dir, addressFile), text, 0o600), os.WriteFile(filepath.Join(t.dir, "users"), []byte(users.String()), 0o600),
		os.WriteFile(filepath.Join(t.dir, "admin-token"), []byte(password(admin)), 0o600), kerberostest.WriteKeytab(filepath.Join(t.dir, "keytab"), brokerKey))
}

func (t *target) start(ctx context.Context) error {
	_, err := t.processes.StartStore(ctx, filepath.Join(t.dir, "bucket"), t.S3)
	if err != nil {
		return err
	}
	certificates := filepath.Join(t.dir, certificateDir)
	if out, err := exec.CommandContext(ctx, t.processes.Binary, "cert", "127.0.0.1", "--dir", certificates).CombinedOutput(); err != nil {
		return fmt.Errorf("tidewater cert: %w: %s", err, out)
	}
	cert, key := filepath.Join(certificates, "127.0.0.1.pem"), filepath.Join(certificates, "127.0.0.1.key")
	b := launch.Broker{Command: "broker", DataDir: filepath.Join(t.dir, "data"), Kafka: t.Kafka, Admin: t.Admin, Catalog: t.Catalog,
		RPC: t.RPC, Seeds: []string{t.RPC}, Flags: launch.BucketFlags(launch.BucketURL(t.S3, ""))}
	t.broker, err = t.processes.StartBroker(ctx, "broker", b.With(
		"--kafka-security", "SASL_PLAINTEXT", "--sasl-mechanisms", "PLAIN,SCRAM-SHA-256,GSSAPI", "--sasl-users-file", filepath.Join(t.dir, "users"),
		"--sasl-kerberos-keytab", filepath.Join(t.dir, "keytab"), "--memory", fmt.Sprint(t.memoryMiB<<20),
		"--kafka-listeners", "secure=SASL_SSL://"+t.KafkaTLS, "--kafka-cert", cert, "--kafka-key", key,
		"--authorization", "--super-users", "User:"+admin, "--admin-token-file", filepath.Join(t.dir, "admin-token"), "--registry-addr", t.Registry,
		"--rpc-cert", cert, "--rpc-key", key, "--rpc-ca", filepath.Join(certificates, "ca.pem"),
		"--proxy-addr", t.Proxy, "--delete-grace", "2s")) // purges happen during the run
	if err != nil {
		return err
	}
	return t.prepare(ctx)
}

// prepare creates the topics, the ACLs, the victim's table and the large table.
func (t *target) prepare(ctx context.Context) error {
	client, err := t.client(admin)
	if err != nil {
		return err
	}
	defer client.Close()
	adm := kadm.NewClient(client)
	table := map[string]*string{"remote.storage.enable": new("true"), "tidewater.iceberg.mode": new("auto")}
	for topic, configs := range map[string]map[string]*string{canaryTopic: nil, theirs + "plain": {tiered: new("false")},
		theirs + "compacted": {"cleanup.policy": new("compact"), tiered: new("false")},
		theirs + "zstd":      {"compression.type": new("zstd")}, tableTopic: table} {
		if _, err := adm.CreateTopic(ctx, 4, 1, configs, topic); err != nil {
			return fmt.Errorf("create topic %s: %w", topic, err)
		}
	}
	if _, err := adm.CreateTopic(ctx, 1, 1, tableConfigs(), victimTopic); err != nil {
		return fmt.Errorf("create topic %s: %w", victimTopic, err)
	}
	allow := func(user string, pattern kadm.ACLPattern, operations ...kadm.ACLOperation) *kadm.ACLBuilder {
		return kadm.NewACLs().ResourcePatternType(pattern).Operations(operations...).Allow("User:" + user)
	}
	for _, acls := range []*kadm.ACLBuilder{
		allow(attacker, kadm.ACLPatternPrefixed, kadm.OpRead, kadm.OpWrite, kadm.OpDescribe, kadm.OpDescribeConfigs).Topics(theirs, "_schemas"),
		allow(attacker, kadm.ACLPatternPrefixed, kadm.OpRead, kadm.OpDescribe).Groups(theirs),
		allow(attacker, kadm.ACLPatternPrefixed, kadm.OpWrite, kadm.OpDescribe).TransactionalIDs(theirs),
		// The prefix "topics.sales" lets the attacker choose the namespace that has the victim's folder.
		allow(attacker, kadm.ACLPatternPrefixed, kadm.OpAll).Topics(writerPrefix, "topics."+victimTopic),
		allow(attacker, kadm.ACLPatternLiteral, kadm.OpRead, kadm.OpWrite, kadm.OpAlter).Topics(victimTopic),
		allow(developer, kadm.ACLPatternPrefixed, kadm.OpAll).Topics(featurePrefix).Groups(featurePrefix).TransactionalIDs(featurePrefix),
		allow(bystand, kadm.ACLPatternLiteral, kadm.OpRead, kadm.OpWrite).Topics(canaryTopic),
	} {
		results, err := adm.CreateACLs(ctx, acls)
		for _, r := range results {
			err = errors.Join(err, r.Err)
		}
		if err != nil {
			return fmt.Errorf("create ACLs: %w", err)
		}
	}
	if t.victimID, t.victimFiles, err = t.victimState(ctx, client); err != nil {
		return err
	}
	return t.createLarge(ctx)
}

// client returns a client that logs in as user and otherwise has the default settings.
func (a *addresses) client(user string, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(a.Kafka), kgo.SASL(plain.Auth{User: user, Pass: password(user)}.AsMechanism())}, opts...)...)
}

// stop kills all processes. Their data is not needed, so they need no clean shutdown.
func (t *target) stop() error { return t.processes.Stop(syscall.SIGKILL, stopTimeout) }
