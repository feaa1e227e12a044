package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

const (
	kafkaPort, rpcPort, adminPort, catalogPort, storePort = 9092, 33145, 9644, 8181, 9000

	bucketName = "tidewater"
	// bucketFolder, in the output directory, has the store's objects.
	bucketFolder = "bucket"
	// readyMax is how long a broker may take from its start until it serves.
	readyMax = 30 * time.Second
	// resumeMax covers the 15 s for which a broker then waits for its leaders.
	resumeMax = 20 * time.Second
	// diskBytes is the size of a broker's file system. The image file is sparse.
	diskBytes = 8 << 30
)

// process is a program in a network namespace. Faults stop and restart it.
type process struct {
	name string
	host int
	args []string
	log  string

	mu      sync.Mutex
	running *run.Process // nil while the process is stopped on purpose
}

// cluster is the brokers and the store.
type cluster struct {
	net    *network
	binary string
	dir    string

	brokers []*process // by node id - 1
	store   *process
	others  []*process // brokers of other clusters, which get no faults

	diskBytes int64
	scheme    string   // of the HTTP ports, with a login if they need one
	env       []string // leads commands to this cluster

	throttle *throttle         // nil if the machine cannot throttle disks
	cannot   map[string]string // the reason for each fault that this machine cannot inject
}

// prepare finds out which faults this machine cannot inject.
func (c *cluster) prepare(ctx context.Context) {
	c.cannot = map[string]string{}
	var err error
	if c.throttle, err = openThrottle(ctx, c.dir); err != nil {
		c.cannot[faultSlowDisk] = err.Error()
	}
	if err := canSkew(); err != nil {
		c.cannot[faultClock] = err.Error()
	}
	if err := canFail(ctx, filepath.Join(c.dir, "probe")); err != nil {
		c.cannot[faultDiskFails] = err.Error()
	}
}

// newCluster builds the command lines of the store and the brokers. It starts nothing.
func newCluster(net *network, binary, dir string, nodes int) *cluster {
	c := &cluster{net: net, binary: binary, dir: dir, diskBytes: diskBytes, scheme: "http://"}
	c.store = &process{name: "store", host: storeHost, log: filepath.Join(dir, "store.log"),
		args: append([]string{binary}, launch.StoreArgs(filepath.Join(dir, bucketFolder), at(storeHost, storePort), "--far")...)}
	var seeds []string
	for id := 1; id <= nodes; id++ {
		seeds = append(seeds, at(brokerHost(id), rpcPort))
	}
	for id := 1; id <= nodes; id++ {
		h := brokerHost(id)
		b := launch.Broker{Command: "broker", ID: id, DataDir: c.dataDir(id), Kafka: at(h, kafkaPort), Admin: at(h, adminPort), Catalog: at(h, catalogPort),
			Flags: launch.BucketFlags(launch.BucketURL(at(storeHost, storePort), ""))}
		b = b.With("--catalog-access-key", launch.AccessKey, "--catalog-secret-key", launch.SecretKey,
			"--group-initial-delay", "200ms", "--memory", "512MiB", "--admin-token-file", c.tokenFile())
		// After bit rot, the scrub must read up to 500 MB well within mendMax.
		b = b.With("--scrub-bytes-per-second", "48MiB")
		if nodes > 1 {
			b.RPC, b.Seeds = at(h, rpcPort), seeds
			b = b.With("--rack", fmt.Sprintf("rack-%d", id))
		}
		c.brokers = append(c.brokers, &process{name: fmt.Sprintf("broker %d", id), host: h, args: append([]string{binary}, b.Args()...),
			log: filepath.Join(dir, fmt.Sprintf("broker-%d.log", id))})
	}
	c.env = []string{"TIDEWATER_BROKERS=" + strings.Join(c.seeds(), ",")}
	return c
}

// command runs the binary as the cluster's administrator, and returns its output.
func (c *cluster) command(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, c.binary, args...)
	cmd.Env = append(os.Environ(), c.env...)
	out, err := cmd.CombinedOutput()
	said := strings.TrimSpace(string(out))
	if err != nil {
		err = fmt.Errorf("tidewater %s: %w: %s", strings.Join(args, " "), err, said)
	}
	return said, err
}

func (c *cluster) url(host, port int) string { return c.scheme + at(host, port) }

func at(host, port int) string { return fmt.Sprintf("%s:%d", address(host), port) }

// brokerHost returns the last octet of a broker's IP address.
func brokerHost(id int) int { return 10 + id }

// seeds returns the Kafka addresses of all brokers.
func (c *cluster) seeds() []string {
	var out []string
	for _, b := range c.brokers {
		out = append(out, at(b.host, kafkaPort))
	}
	return out
}

func (c *cluster) mountPoint(id int) string { return filepath.Join(c.dir, fmt.Sprintf("disk-%d", id)) }
func (c *cluster) dataDir(id int) string    { return filepath.Join(c.mountPoint(id), "data") }

// open creates the brokers' file systems, starts the store and the brokers, and waits until all
// brokers are ready.
func (c *cluster) open(ctx context.Context) error {
	if err := os.WriteFile(c.tokenFile(), []byte(adminToken), 0o600); err != nil {
		return fmt.Errorf("write admin token: %w", err)
	}
	for id := range c.brokers {
		if err := mount(ctx, c.mountPoint(id+1), c.diskBytes); err != nil {
			return err
		}
	}
	if err := c.start(c.store); err != nil {
		return err
	}
	for _, b := range c.brokers {
		if err := c.start(b); err != nil {
			return err
		}
	}
	return c.ready(ctx, readyMax)
}

// mount creates an ext4 file system in the image file point+".img" and mounts it at point.
func mount(ctx context.Context, point string, bytes int64) error {
	image := point + ".img"
	if err := os.MkdirAll(point, 0o755); err != nil {
		return fmt.Errorf("make mount point: %w", err)
	}
	f, err := os.Create(image)
	if err != nil {
		return fmt.Errorf("make disk image: %w", err)
	}
	if err := errors.Join(f.Truncate(bytes), f.Close()); err != nil {
		return fmt.Errorf("make disk image: %w", err)
	}
	if err := runTool(ctx, "mkfs.ext4", "-q", "-m", "0", image); err != nil {
		return err
	}
	return runTool(ctx, "mount", "-o", "loop", image, point)
}

// start starts a process unless it is already running.
func (c *cluster) start(p *process) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running != nil {
		return nil
	}
	cmd := c.net.command(p.host, p.args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	var err error
	if p.running, err = run.Start(p.name, p.log, cmd); err != nil {
		return err
	}
	if c.throttle != nil {
		return c.throttle.hold(p.host, p.running.PID())
	}
	return nil
}

// pid returns the process id, or 0 while the process is stopped on purpose.
func (p *process) pid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running == nil {
		return 0
	}
	return p.running.PID()
}

// signal sends a signal to the process if it is running.
func (p *process) signal(s syscall.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running == nil {
		return nil
	}
	return p.running.Signal(s)
}

// kill ends the process with SIGKILL and marks it as stopped on purpose.
func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running != nil {
		p.running.Kill()
		p.running = nil
	}
}

// stop sends SIGTERM, and returns an error if the process does not exit within limit.
func (p *process) stop(limit time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running == nil {
		return nil
	}
	defer func() { p.running = nil }()
	return p.running.Stop(syscall.SIGTERM, limit)
}

// gone reports whether the process has exited although the harness did not stop it.
func (p *process) gone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.running != nil && p.running.HasEnded()
}

// ready waits until every broker reports that it is ready. The limit applies to the whole wait.
// Only a broker that has caught up, and waits for its leaders, gets resumeMax more.
func (c *cluster) ready(ctx context.Context, limit time.Duration) error {
	end := time.Now().Add(limit)
	for _, b := range c.brokers {
		err := run.Wait(ctx, time.Until(end), b.name+" to catch up", func() (bool, error) {
			ctx, stop := context.WithTimeout(ctx, time.Second)
			defer stop()
			_, err := callJSON(ctx, http.MethodGet, c.url(b.host, adminPort)+"/health/ready", "", nil)
			return err == nil || strings.Contains(err.Error(), "takes its leaders back"), nil
		})
		if err != nil {
			return err
		}
	}
	return run.Wait(ctx, resumeMax, "the brokers to be ready", func() (bool, error) {
		return !slices.ContainsFunc(c.brokers, func(b *process) bool { return !run.IsReady(ctx, c.url(b.host, adminPort)) }), nil
	})
}

// close kills all processes and unmounts the disks. It keeps the directories.
func (c *cluster) close() {
	for _, p := range slices.Concat([]*process{c.store}, c.brokers, c.others) {
		p.kill()
	}
	for id := range c.brokers {
		_ = runTool(context.Background(), "umount", "-l", c.mountPoint(id+1))
	}
	if c.throttle != nil {
		_ = c.throttle.close()
	}
}

// removeData deletes the bucket and the brokers' disk images. A run with anomalies keeps them for
// debugging.
func removeData(dir string) error {
	images, err := filepath.Glob(filepath.Join(dir, "disk-*"))
	if err != nil {
		return fmt.Errorf("list disk images: %w", err)
	}
	errs := []error{os.RemoveAll(filepath.Join(dir, bucketFolder))}
	for _, image := range images {
		errs = append(errs, os.RemoveAll(image))
	}
	return errors.Join(errs...)
}
