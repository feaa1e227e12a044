package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

const (
	soakBrokers             = 3
	replicaHost, sourceHost = 21, 31
	// The documentation names these as the least that a broker needs.
	soakDiskBytes, soakMemoryMiB = 2 << 30, 1024
	// The workloads log in as appUser, who is no administrator. guestUser has no rights.
	appUser, guestUser, userPassword = "app", "guest", "password-of-the-soak"
)

// secured is a cluster from `cluster init`, with a read replica and the source of a link.
type secured struct {
	*cluster
	replica, source *process
	token           string // of the admin API
}

func (c *secured) file(path ...string) string {
	return filepath.Join(c.dir, "cluster", filepath.Join(path...))
}

// settings returns the flags of a broker. All others are those of `cluster init`, or defaults.
func (c *secured) settings(folder, dataDir string) []string {
	return []string{"--config", c.file(folder, "tidewater.yaml"), "--data-dir", dataDir, "--memory", fmt.Sprint(soakMemoryMiB << 20)}
}

// secure changes a cluster that has not started yet.
func secure(ctx context.Context, plain *cluster) (*secured, error) {
	c := &secured{cluster: plain}
	// A build during the run must not change the binary with which brokers restart.
	pinned := filepath.Join(c.dir, "tidewater")
	if err := runTool(ctx, "cp", c.binary, pinned); err != nil {
		return nil, err
	}
	c.binary, c.diskBytes, c.scheme = pinned, soakDiskBytes, schemeOf(appUser, userPassword)
	c.env = []string{"TIDEWATER_BROKERS=", "TIDEWATER_PROFILES_FILE=" + c.file("admin", "profiles.yaml"),
		"AWS_ACCESS_KEY_ID=" + launch.ReadOnlyKey, "AWS_SECRET_ACCESS_KEY=" + launch.SecretKey}
	args := append([]string{"cluster", "init", "--dir", c.file()}, launch.BucketFlags(launch.BucketURL(at(storeHost, storePort), ""))...)
	for i, b := range c.brokers {
		args = append(args, address(b.host))
		b.args = append([]string{c.binary, "broker"}, c.settings(fmt.Sprint("broker-", i+1), c.dataDir(i+1))...)
	}
	if _, err := c.command(ctx, args...); err != nil {
		return nil, err
	}
	source := launch.Broker{Command: "broker", DataDir: filepath.Join(c.dir, "disk-source"), Kafka: at(sourceHost, kafkaPort), Admin: at(sourceHost, adminPort)}
	c.source = &process{name: "source", host: sourceHost, log: filepath.Join(c.dir, "source.log"), args: append([]string{c.binary}, source.Args()...)}
	c.replica = &process{name: "replica", host: replicaHost, log: filepath.Join(c.dir, "replica.log"),
		args: append([]string{c.binary, "replica"}, c.settings("replica", filepath.Join(c.dir, "disk-replica"))...)}
	c.others = []*process{c.replica, c.source}
	token, err := os.ReadFile(c.file("admin", "admin-token"))
	c.token = strings.TrimSpace(string(token))
	// All clients of this process trust the new authority: Go reads its roots at their first use.
	return c, errors.Join(err, os.Setenv("SSL_CERT_FILE", c.file("admin", "ca.pem")), c.writeReplicaFolder(ctx))
}

// writeReplicaFolder follows docs/operations/cluster-init.md, but keeps the keys for a promote.
func (c *secured) writeReplicaFolder(ctx context.Context) error {
	host, path, keys := address(replicaHost), c.file("replica", "tidewater.yaml"), map[string]any{}
	_, err := c.command(ctx, "cert", host, "--dir", c.file("authority"))
	if err := errors.Join(err, runTool(ctx, "cp", "-a", c.file("broker-1"), c.file("replica"))); err != nil {
		return err
	}
	text, err := os.ReadFile(path)
	if err := errors.Join(err, yaml.Unmarshal(text, &keys)); err != nil {
		return fmt.Errorf("read the replica's settings: %w", err)
	}
	keys["secured-host"] = host
	delete(keys, "seeds")
	delete(keys, "require-unused-bucket")
	text, err = yaml.Marshal(keys)
	return errors.Join(err, os.WriteFile(path, text, 0o600), os.Rename(c.file("authority", host+".pem"), c.file("replica", "broker.pem")),
		os.Rename(c.file("authority", host+".key"), c.file("replica", "broker.key")))
}

// openAll starts all processes, and creates the users.
func (c *secured) openAll(ctx context.Context) error {
	password := c.file("user.password")
	if err := errors.Join(os.WriteFile(password, []byte(userPassword), 0o600), c.start(c.source), c.open(ctx)); err != nil {
		return err
	}
	for _, args := range [][]string{
		{"user", "set", appUser, "--new-password-file", password},
		{"user", "set", guestUser, "--new-password-file", password},
		{"acl", "allow", appUser, "--operation", "all", "--topic", "*", "--group", "*", "--transactional-id", "*"},
		{"acl", "allow", appUser, "--transform", transformName},
	} {
		if _, err := c.command(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// startAndWait starts one broker, and waits until it is ready.
func (c *secured) startAndWait(ctx context.Context, p *process) error {
	if err := c.start(p); err != nil {
		return err
	}
	return run.Wait(ctx, recoveryMax, p.name+" to be ready", func() (bool, error) {
		if p.gone() {
			return false, fmt.Errorf("%s has exited: see the end of %s", p.name, p.log)
		}
		return run.IsReady(ctx, c.url(p.host, adminPort)), nil
	})
}

// watched returns the processes whose resources the soak measures.
func (c *secured) watched() []*process { return append([]*process{c.replica}, c.brokers...) }

func schemeOf(user, password string) string { return "https://" + user + ":" + password + "@" }
