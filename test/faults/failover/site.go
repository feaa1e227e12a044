package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"tidewater/internal/devenv/run"
)

const (
	brokersPerSite = 3
	// storeKey is both the access key and the secret key of the development store.
	storeKey = "tidewater"
)

// broker is one machine of a site. Its data directory and addresses stay through all its roles.
type broker struct {
	name, dir                  string
	id                         int
	kafka, admin, rpc, catalog string
	process                    *run.Process // nil while it is down
}

// site is the brokers that form one cluster.
type site []*broker

func newSite(dir, name string) (s site, err error) {
	port, err := run.FreePorts(4 * brokersPerSite)
	for id := 1; id <= brokersPerSite; id, port = id+1, port+4 {
		name := fmt.Sprint(name, id)
		s = append(s, &broker{name: name, dir: filepath.Join(dir, name), id: id,
			kafka: run.Loopback(port), admin: run.Loopback(port + 1), rpc: run.Loopback(port + 2), catalog: run.Loopback(port + 3)})
	}
	return s, err
}

func (s site) kafka() (addrs []string) {
	for _, b := range s {
		addrs = append(addrs, b.kafka)
	}
	return addrs
}

func (s site) kill() {
	for _, b := range s {
		b.kill()
	}
}

func (b *broker) kill() {
	if b.process != nil {
		b.process.Kill()
		b.process = nil
	}
}

// flags returns the settings of a broker, which are the same for every command.
func (d *drill) flags(s site, b *broker) []string {
	var seeds []string
	for _, o := range s {
		seeds = append(seeds, o.rpc)
	}
	return append(d.bucket(), "--node-id", strconv.Itoa(b.id), "--data-dir", b.dir, "--kafka-addr", b.kafka,
		"--admin-addr", b.admin, "--catalog-addr", b.catalog,
		"--rpc-addr", b.rpc, "--seeds", strings.Join(seeds, ","), "--group-initial-delay", "200ms", "--memory", "128MiB")
}

func (d *drill) bucket() []string {
	return []string{"--bucket", d.bucketURL(d.prefix), "--bucket-access-key", storeKey, "--bucket-secret-key", storeKey}
}

// bucketURL returns the address of a prefix in the store. prefix is empty or begins with a slash.
func (d *drill) bucketURL(prefix string) string {
	return "s3://tidewater" + prefix + "?endpoint=http://" + d.store + "&region=us-east-1"
}

// start starts the brokers of a site that are down, and waits until all are ready.
func (d *drill) start(ctx context.Context, s site, command string) (err error) {
	for _, b := range s {
		if b.process != nil {
			continue
		}
		if b.process, err = d.programs.Start(b.name, exec.Command(d.binary, append([]string{command}, d.flags(s, b)...)...)); err != nil {
			return err
		}
	}
	for _, b := range s {
		if err := b.process.Ready(ctx, b.admin, limit); err != nil {
			return err
		}
	}
	return nil
}

// command runs the binary to its end, and returns its output.
func (d *drill) command(ctx context.Context, args ...string) (string, error) {
	return d.commandWithin(ctx, limit, args...)
}

// commandWithin is command with another time limit.
func (d *drill) commandWithin(ctx context.Context, within time.Duration, args ...string) (string, error) {
	ctx, stop := context.WithTimeout(ctx, within)
	defer stop()
	out, err := d.newCommand(ctx, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("tidewater %s: %w: %s", strings.Join(args[:2], " "), err, out)
	}
	return string(out), err
}

// newCommand prepares a run of the binary, which is killed when ctx ends.
func (d *drill) newCommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, d.binary, args...)
	cmd.Env = append(os.Environ(), "AWS_ACCESS_KEY_ID="+storeKey, "AWS_SECRET_ACCESS_KEY="+storeKey) // verify reads the table's files
	return cmd
}
