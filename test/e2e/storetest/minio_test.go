//go:build stores

// Package storetest runs the conformance suite and whole brokers on a real MinIO, on a directory,
// and on emulators of Google Cloud Storage and Azure Blob Storage. Run it with `make stores`, which
// puts the programs that it needs into PATH.
package storetest

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidewater/internal/devenv/run"
	"tidewater/internal/objstore/azure"
	"tidewater/internal/objstore/gcs"
)

const (
	rootKey = "tidewater"
	secret  = "tidewater-secret" // of all users
	kmsKey  = "lake-key"
	// domain is MinIO's name for virtual-host style. No resolver knows it, so such requests use MinIO
	// as their HTTP proxy.
	domain = "minio.test"
	limit  = 3 * time.Minute // for anything that a test waits for
)

var minioAddr string

func TestMain(m *testing.M) {
	gcs.Register()
	azure.Register()
	if err := withMinIO(func() { m.Run() }); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func withMinIO(tests func()) error {
	dir, err := os.MkdirTemp("", "storetest")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := run.FreeAddrs(&minioAddr); err != nil {
		return err
	}
	cmd := exec.Command("minio", "server", "--address", minioAddr, "--certs-dir", filepath.Join(dir, "certs"), filepath.Join(dir, "data"))
	cmd.Env = append(os.Environ(), "MINIO_ROOT_USER="+rootKey, "MINIO_ROOT_PASSWORD="+secret, "MINIO_DOMAIN="+domain,
		"MINIO_BROWSER=off", "MINIO_UPDATE=off", "MINIO_KMS_SECRET_KEY="+kmsKey+":"+base64.StdEncoding.EncodeToString(make([]byte, 32)))
	p, err := run.Start("minio", filepath.Join(dir, "minio.log"), cmd)
	if err != nil {
		return err
	}
	defer p.Kill()
	for name, value := range map[string]string{
		"HTTP_PROXY": "http://" + minioAddr, "NO_PROXY": "127.0.0.1", "no_proxy": "127.0.0.1",
		"MC_CONFIG_DIR": filepath.Join(dir, "mc"), "MC_HOST_m": "http://" + rootKey + ":" + secret + "@" + minioAddr,
	} {
		os.Setenv(name, value)
	}
	if err := p.Wait(context.Background(), limit, "MinIO", func() bool {
		return run.Listens(minioAddr) && exec.Command("mc", "admin", "user", "list", "m").Run() == nil
	}); err != nil {
		return fmt.Errorf("%w\n%s", err, p.Tail(20))
	}
	tests()
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// try runs a program and returns its output. The proxy is only for this process and for brokers.
func try(input, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	var faults strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &faults
	if name != "tidewater" {
		cmd.Env = append(os.Environ(), "HTTP_PROXY=")
	}
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, out, faults.String())
	}
	return string(out), err
}

func do(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := try("", name, args...)
	must(t, err)
	return out
}

// bucket creates a bucket and returns its URL.
func bucket(t *testing.T, name string) string {
	do(t, "mc", "mb", "m/"+name)
	return "s3://" + name + "/some/prefix?endpoint=http://" + minioAddr
}

// virtual turns the URL of a bucket into one of virtual-host style.
func virtual(url string) string {
	return strings.Replace(url, "127.0.0.1", domain, 1) + "&style=virtual"
}

// lockedBucket creates a bucket with versioning, Object Lock and the lifecycle rule of the
// documentation. A user of the same name may read, list and write, and do the further actions.
func lockedBucket(t *testing.T, name string, actions ...string) string {
	do(t, "mc", "mb", "--with-lock", "m/"+name)
	do(t, "mc", "retention", "set", "--default", "compliance", "30d", "m/"+name)
	_, err := try(`{"Rules": [{"ID": "tidewater", "Status": "Enabled", "Filter": {},
		"NoncurrentVersionExpiration": {"NoncurrentDays": 30}, "Expiration": {"ExpiredObjectDeleteMarker": true}}]}`,
		"mc", "ilm", "rule", "import", "m/"+name)
	must(t, err)
	policy := filepath.Join(t.TempDir(), "policy.json")
	must(t, os.WriteFile(policy, fmt.Appendf(nil, `{"Version": "2012-10-17", "Statement": [
		{"Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": ["arn:aws:s3:::%s"]},
		{"Effect": "Allow", "Action": ["%s"], "Resource": ["arn:aws:s3:::%[1]s/*"]}]}`,
		name, strings.Join(append(actions, "s3:GetObject", "s3:PutObject"), `", "`)), 0o600))
	do(t, "mc", "admin", "policy", "create", "m", name, policy)
	do(t, "mc", "admin", "user", "add", "m", name, secret)
	do(t, "mc", "admin", "policy", "attach", "m", name, "--user", name)
	return "s3://" + name + "/some/prefix?endpoint=http://" + minioAddr
}
