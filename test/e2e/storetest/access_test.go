//go:build stores

package storetest

import (
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidewater/catalog/vend"
	"tidewater/catalog/vendtest"
	"tidewater/internal/devenv/run"
	"tidewater/internal/objstore"
)

var expiry = flag.Bool("expiry", false, "also wait until sessions have expired, which takes 15 minutes")

func lake(t *testing.T, name, how string, trustWriters bool) *vendtest.Lake {
	cfg, err := objstore.Parse(bucket(t, name))
	must(t, err)
	cfg.AccessKey, cfg.SecretKey = rootKey, secret
	return vendtest.Open(t, cfg, how, trustWriters)
}

// With a session of MinIO's STS, an engine uses its table and reaches nothing else. On a MinIO
// that cannot keep writers in their folder, it only reads.
func TestSessionsOpenOnlyTheTable(t *testing.T) {
	trusted := lake(t, "trusting", vendtest.Sessions, true).As("writer")
	trusted.Writes()
	trusted.Attacks()
	flawed := trusted.UnpacksOutside()
	t.Logf("this MinIO unpacks archives outside a session's folder: %t", flawed)

	l := lake(t, "sessions", vendtest.Sessions, false)
	reader, writer := l.As("reader"), l.As("writer")
	reader.Reads()
	writer.Reads()
	if !flawed {
		writer.Writes()
	} else if status, answer := writer.Write(); status != http.StatusForbidden {
		t.Errorf("a write: %d %s", status, answer)
	}
	reader.Attacks()
	writer.Attacks()
}

// A service account that a session creates would have all rights of the broker's key.
func TestSessionsCreateNoServiceAccount(t *testing.T) {
	l := lake(t, "accounts", vendtest.Sessions, true)
	for _, user := range []string{"reader", "writer"} {
		key, secret, token := l.As(user).Session()
		host := fmt.Sprintf("MC_HOST_session=http://%s:%s:%s@%s", key, secret, token, minioAddr)
		out, err := try("", "env", host, "mc", "admin", "user", "svcacct", "add", "session", rootKey)
		if err == nil || !strings.Contains(err.Error(), "Access Denied") {
			t.Errorf("%s: got %v\n%s", user, err, out)
		}
	}
}

// MinIO obeys headers that are not signed, so the catalog signs only reads for it.
func TestSigningOnMinIOOnlyReads(t *testing.T) {
	writer := lake(t, "signing", vendtest.Signing, false).As("writer")
	writer.Reads()
	if status, answer := writer.Write(); status != 0 || !strings.Contains(answer, "a header that is not signed") {
		t.Errorf("a write: %d %s", status, answer)
	}
	writer.Attacks()
}

// On a secured cluster, engines without a key read exactly the tables that their user may read, and
// write their own: with sessions on MinIO, and with remote signing on the development store.
func TestEnginesNeedNoKey(t *testing.T) {
	onMinIO := []string{"broker", "--bucket", bucket(t, "engines"), "--bucket-access-key", rootKey, "--bucket-secret-key", secret,
		"--catalog-credentials", "sts", "--catalog-session-life", "15m", "--catalog-sts-trust-writers"}
	for how, args := range map[string][]string{
		vendtest.Sessions: onMinIO,
		vendtest.Signing:  {"dev", "--s3-addr", "127.0.0.1:0", "--catalog-credentials", "sign"},
	} {
		t.Run(how, func(t *testing.T) {
			var kafka, admin, catalog string
			must(t, run.FreeAddrs(&kafka, &admin, &catalog))
			dir := t.TempDir()
			users, password := filepath.Join(dir, "users"), filepath.Join(dir, "password")
			must(t, errors.Join(os.WriteFile(users, []byte("admin:pencil\nalice:pencil\n"), 0o600), os.WriteFile(password, []byte("pencil"), 0o600)))
			broker, err := run.Start("broker", filepath.Join(dir, "broker.log"), exec.Command("tidewater", append(args,
				"--data-dir", filepath.Join(dir, "data"),
				"--kafka-addr", kafka, "--admin-addr", admin, "--catalog-addr", catalog, "--registry-addr", "", "--kafka-security", "SASL_PLAINTEXT",
				"--sasl-users-file", users, "--authorization", "--super-users", "User:admin")...))
			must(t, err)
			t.Cleanup(func() {
				if broker.Kill(); t.Failed() {
					t.Log(broker.Tail(30))
				}
			})
			must(t, broker.Ready(t.Context(), admin, limit))
			as := func(user, input, command string) string {
				out, err := try(input, "tidewater", append(strings.Split(command, "|"), "--user", user, "--password-file", password)...)
				must(t, err)
				return out
			}
			for _, topic := range []string{"hers", "theirs"} {
				as("admin", "", "topic|create|"+topic+"|--tiered|-c|tidewater.iceberg.mode=key_value|-b|"+kafka)
				as("admin", "1\n2\n3\n", "produce|"+topic+"|-b|"+kafka)
			}
			as("admin", "", "acl|allow|User:alice|--operation|read|--topic|hers|-b|"+kafka)
			as("admin", "", "acl|allow|User:alice|--operation|all|--topic-prefix|ours.|-b|"+kafka)
			wait := time.Duration(0)
			if how == vendtest.Sessions {
				if out := as("alice", "", "sql|select count(kafka_value) as n from hers|-o|json|--catalog|http://"+catalog); out != `{"n":3}`+"\n" {
					t.Errorf("tidewater sql prints %s", out)
				}
				if *expiry {
					wait = vend.LifeMin + 5*time.Second
				}
			}
			t.Log(do(t, "python", "keyless.py", "http://"+catalog, how, fmt.Sprint(wait.Seconds())))
			if how == vendtest.Sessions {
				// Dead letters are a second table, with keys of its own.
				as("admin", "", "topic|create|ours.mixed|--tiered|-c|tidewater.iceberg.mode=auto|-b|"+kafka)
				as("admin", "{\"n\": 1}\nno JSON\n", "produce|ours.mixed|-b|"+kafka)
				t.Log(as("alice", "", "verify|ours.mixed|-b|"+kafka+"|--catalog|http://"+catalog))
			}
		})
	}
}
