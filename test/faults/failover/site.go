package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

const brokersPerSite = 3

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

// settings returns those of a broker, which are the same for every command.
func (d *drill) settings(s site, b *broker, command string) launch.Broker {
	all := launch.Broker{Command: command, ID: b.id, DataDir: b.dir, Kafka: b.kafka, Admin: b.admin, Catalog: b.catalog, RPC: b.rpc, Flags: d.bucket()}
	for _, o := range s {
		all.Seeds = append(all.Seeds, o.rpc)
	}
	return all.With("--group-initial-delay", "200ms", "--memory", "256MiB")
}

func (d *drill) bucket() []string { return launch.BucketFlags(d.bucketURL(d.prefix)) }

// bucketURL returns the address of a prefix in the store. prefix is empty or begins with a slash.
func (d *drill) bucketURL(prefix string) string { return launch.BucketURL(d.store, prefix) }

// start starts the brokers of a site that are down, and waits until all are ready.
func (d *drill) start(ctx context.Context, s site, command string) (err error) {
	for _, b := range s {
		if b.process != nil {
			continue
		}
		if b.process, err = d.programs.Spawn(b.name, d.settings(s, b, command)); err != nil {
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
	cmd := exec.CommandContext(ctx, d.programs.Binary, args...)
	cmd.Env = append(os.Environ(), "AWS_ACCESS_KEY_ID="+launch.AccessKey, "AWS_SECRET_ACCESS_KEY="+launch.SecretKey) // verify reads the table's files
	return cmd
}
