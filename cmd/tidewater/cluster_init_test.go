package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidewater/security/certfile"
)

// The folders of 'cluster init' are moved. They still start three brokers without an open port, and
// restore records and passwords after the loss of all disks.
func TestInitializedClusterStartsAndIsRestored(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 3, 3)
	bs.withBucket("bucket", ".9")
	written, dir := filepath.Join(bs.dir, "written"), filepath.Join(bs.dir, "moved")
	must(t, "", "cluster", "init", bs.host+".1", bs.host+".2", bs.host+".3", "--dir", written,
		"--bucket", bs.keys[0]["bucket"].(string), "--bucket-access-key", devSecret, "--bucket-secret-key", devSecret)
	if err := os.Rename(written, dir); err != nil {
		t.Fatal(err)
	}
	file := func(i int, name string) string { return filepath.Join(dir, fmt.Sprint("broker-", i+1), name) }
	startBrokers := func(which ...int) {
		for _, i := range which {
			bs.all[i] = start(t, bs.dir, "broker", "--config", file(i, configFile), "--memory", "64MiB")
		}
		for _, i := range which {
			bs.all[i].says(t, "is ready")
		}
	}
	prints := func(want, stdin string, args ...string) {
		t.Helper()
		until(t, strings.Join(args, " "), func() error {
			c := command(t.Context(), args...)
			c.Stdin, c.Env = strings.NewReader(stdin), append(c.Env, profilesFileEnv+"="+filepath.Join(dir, "admin", "profiles.yaml"))
			if out, err := c.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
	}
	startBrokers(0, 1, 2)

	trusted, trustErr := certfile.ReadPool(file(0, "ca.pem"))
	settings, err := readConfigFile(file(0, configFile))
	if err := errors.Join(trustErr, err); err != nil {
		t.Fatal(err)
	}
	keys := map[string]any{}
	for key, value := range settings {
		keys[key] = value
	}
	(&securedClient{t: t, trust: &tls.Config{RootCAs: trusted}}).findsNothingOpen(keys)

	prints("", "another horse", "user", "set", "billing")
	prints("", "", "topic", "create", "orders")
	prints("", "first\nsecond\n", "produce", "orders")
	prints("bring back 2 records", "", "restore", "--dry-run", "--config", file(0, configFile))

	bs.lose(0, 1, 2)
	for i := range bs.all {
		if err := os.RemoveAll(file(i, "data")); err != nil {
			t.Fatal(err)
		}
	}
	must(t, "", "restore", "--take-over", "--config", file(0, configFile))
	startBrokers(0)
	startBrokers(1, 2)
	prints("second", "", "consume", "orders", "--from", "earliest", "-n", "2")
	prints("billing", "", "user", "list")
}
