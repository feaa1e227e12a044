package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"tidewater/internal/devenv/container"
	"tidewater/internal/loop"
	"tidewater/security/authority"
	"tidewater/server"
)

const (
	// nodeAgain is the pause before a node that ended is started again: long
	// enough to see the others take over.
	nodeAgain = 3 * time.Second
	// nodeAgainMax is the longest pause. It grows while a node ends without
	// having served, as one does that was taken out of the cluster.
	nodeAgainMax = time.Minute
	// nodeStop bounds how long a node may take to close.
	nodeStop = 15 * time.Second
	// nodeRPC is where the first node listens for the others.
	nodeRPC = "127.0.0.1:33145"
)

// devNodes runs a cluster of broker processes and starts those again that end.
type devNodes struct {
	dir   string
	nodes []server.Config
	out   io.Writer
	err   io.Writer
	ready chan int32 // the id of a node, each time it starts to serve

	mu sync.Mutex // held while a line is written
}

// planNodes gives each node a directory and ports, which count up from those of the first one. All
// other settings are the same.
func planNodes(cfg server.Config, nodes int) ([]server.Config, error) {
	if cfg.RPCAddr == "" {
		cfg.RPCAddr = nodeRPC
	}
	cfg.Seeds = nil
	for i := range nodes {
		addr, err := countUp(cfg.RPCAddr, i)
		if err != nil {
			return nil, fmt.Errorf("rpc-addr: %w", err)
		}
		cfg.Seeds = append(cfg.Seeds, addr)
	}
	all := make([]server.Config, nodes)
	for i := range all {
		n := cfg
		n.NodeID = int32(i + 1)
		n.DataDir = filepath.Join(cfg.DataDir, fmt.Sprintf("node-%d", n.NodeID))
		n.MoreDataDirs = nil
		for _, dir := range cfg.MoreDataDirs {
			n.MoreDataDirs = append(n.MoreDataDirs, filepath.Join(dir, fmt.Sprintf("node-%d", n.NodeID)))
		}
		for _, addr := range []*string{
			&n.KafkaAddr, &n.KafkaAdvertised, &n.AdminAddr, &n.RegistryAddr, &n.ProxyAddr, &n.CatalogAddr, &n.RPCAddr, &n.RPCAdvertised,
		} {
			var err error
			if *addr, err = countUp(*addr, i); err != nil {
				return nil, err
			}
		}
		all[i] = n
	}
	return all, nil
}

// nodeCertValid is how long the certificates of the nodes are valid. Each start creates them again.
const nodeCertValid = 365 * 24 * time.Hour

// certify creates a certificate for each node, for the connections between them, if clients have to
// log in and the configuration has no certificates.
func certify(dir string, all []server.Config) error {
	if !all[0].NeedsRPCCert() {
		return nil
	}
	now := time.Now()
	a, err := authority.Open(dir, now)
	if err != nil {
		return err
	}
	for i := range all {
		n := &all[i]
		host, _, err := net.SplitHostPort(n.RPCAddr)
		if err != nil {
			return usageError{fmt.Errorf("rpc-addr: %w", err)}
		}
		// Nodes may share a host, and then the pair.
		pair, err := a.Issue([]string{host}, now, nodeCertValid)
		if err != nil {
			return err
		}
		n.RPCCert, n.RPCKey, n.RPCCA = pair.Cert, pair.Key, a.CertFile()
	}
	return nil
}

// countUp adds n to an address's port; port 0 and no address stay.
func countUp(addr string, n int) (string, error) {
	if addr == "" {
		return "", nil
	}
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", err
	}
	port, err := strconv.Atoi(text)
	if err != nil || port < 0 || port > 65535-n {
		return "", fmt.Errorf("%q: port out of range", addr)
	}
	if port == 0 {
		return addr, nil
	}
	return net.JoinHostPort(host, strconv.Itoa(port+n)), nil
}

// run keeps the nodes running until ctx ends, and closes them. started is
// called once, when all serve.
func (d *devNodes) run(ctx context.Context, started func()) error {
	d.ready = make(chan int32, len(d.nodes))
	var running sync.WaitGroup
	faults := make([]error, len(d.nodes))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for i := range d.nodes {
		config, err := d.write(&d.nodes[i])
		if err != nil {
			return err
		}
		running.Go(func() {
			faults[i] = d.keep(ctx, d.nodes[i].NodeID, config)
			if faults[i] != nil {
				stop()
			}
		})
	}
	running.Go(func() {
		serve := map[int32]bool{}
		for len(serve) < len(d.nodes) {
			select {
			case id := <-d.ready:
				serve[id] = true
			case <-ctx.Done():
				return
			}
		}
		started()
	})
	running.Wait()
	return errors.Join(faults...)
}

// write puts a node's configuration where a person finds it.
func (d *devNodes) write(cfg *server.Config) (string, error) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	written := *cfg // declaring the flags writes defaults into it
	written.Flags(flags)
	keys := map[string]any{}
	flags.VisitAll(func(f *pflag.Flag) {
		switch list, ok := f.Value.(pflag.SliceValue); {
		case ok:
			keys[f.Name] = list.GetSlice()
		case f.Value.Type() == mapFlag:
			keys[f.Name], _ = flags.GetStringToString(f.Name)
		default:
			keys[f.Name] = f.Value.String()
		}
	})
	text, err := yaml.Marshal(keys)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(d.dir, 0o755); err != nil {
		return "", err
	}
	path := filepath.Join(d.dir, fmt.Sprintf("node-%d.yaml", cfg.NodeID))
	return path, os.WriteFile(path, text, 0o600)
}

// keep runs a node, again and again, until ctx ends. A node that never served
// is a failure: it would not the next time either.
func (d *devNodes) keep(ctx context.Context, id int32, config string) error {
	pause := nodeAgain
	for served := false; ; {
		now, err := d.once(ctx, id, config, &served)
		if ctx.Err() != nil {
			return nil
		}
		if now {
			pause = nodeAgain
		}
		if !served {
			return fmt.Errorf("node %d: %w", id, err)
		}
		d.say(d.out, "node %d ended (%v); it is started again in %s", id, err, pause)
		if loop.Sleep(ctx, pause) != nil {
			return nil
		}
		pause = min(2*pause, nodeAgainMax)
	}
}

// once runs a node until it stops. When ctx ends, it stops the node. It returns whether the node
// has served this time; served says whether it ever has.
func (d *devNodes) once(ctx context.Context, id int32, config string, served *bool) (now bool, err error) {
	c := exec.Command(os.Args[0], "broker", "--config", config)
	c.SysProcAttr, c.Env = nodeProcess(), nodeEnvironment()
	out, err := c.StdoutPipe()
	if err != nil {
		return false, err
	}
	logged, err := c.StderrPipe()
	if err != nil {
		return false, err
	}
	if err := c.Start(); err != nil {
		return false, err
	}
	d.say(d.out, "node %d pid %d", id, c.Process.Pid)
	over := context.AfterFunc(ctx, func() {
		_ = c.Process.Signal(syscall.SIGTERM)
		time.AfterFunc(nodeStop, func() { _ = c.Process.Kill() })
	})
	defer over()
	var pipes sync.WaitGroup
	var why string
	pipes.Go(func() { why = d.lines(d.err, id, logged) })
	lines := bufio.NewScanner(out)
	for lines.Scan() { // its only line says that it serves
		d.say(d.out, "%s", lines.Text())
		now = true
		if !*served {
			*served = true
			d.ready <- id
		}
	}
	pipes.Wait()
	if err := c.Wait(); err != nil {
		if why != "" {
			err = errors.New(why)
		}
		return now, err
	}
	return now, errors.New("exit status 0")
}

// nodeEnvironment leaves out the variables of settings, which would override a node's file.
func nodeEnvironment() []string {
	env := append(os.Environ(), container.Variable+"=false") // this process answers the health check
	for _, name := range flagNames(brokerCommand()) {
		env = slices.DeleteFunc(env, func(set string) bool { return strings.HasPrefix(set, variable(name)+"=") })
	}
	return env
}

// lines copies the log of a node. If the node printed an error at its end, lines returns that.
func (d *devNodes) lines(w io.Writer, id int32, from io.Reader) (why string) {
	r := bufio.NewReader(from)
	for {
		line, err := r.ReadString('\n')
		if line != "" {
			line = strings.TrimSuffix(line, "\n")
			if fields, isJSON := strings.CutPrefix(line, "{"); isJSON {
				d.say(w, `{"node":%d,%s`, id, fields)
			} else {
				d.say(w, "node=%d %s", id, line)
			}
			if text, ok := strings.CutPrefix(line, "tidewater: "); ok {
				why = text
			}
		}
		if err != nil {
			return why
		}
	}
}

func (d *devNodes) say(w io.Writer, format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Fprintf(w, format+"\n", args...)
}

// runDevNodes is dev with --nodes: as many broker processes on one store.
func runDevNodes(c *cobra.Command, cfg server.Config, nodes int) error {
	begin := time.Now()
	if !c.Flags().Changed("memory") {
		cfg.Memory /= int64(nodes)
	}
	all, err := planNodes(cfg, nodes)
	if err != nil {
		return usageError{err}
	}
	if err := certify(filepath.Join(cfg.DataDir, "certificates"), all); err != nil {
		return err
	}
	var shown []server.Config
	for i := range all {
		if err := fitToImage(&all[i], cfg.DataDir); err != nil {
			return err
		}
		if err := all[i].Validate(); err != nil {
			return usageError{err}
		}
		shown = append(shown, asShown(all[i]))
	}
	imageBanner(c.ErrOrStderr(), &all[0])
	stopHealth := func() {}
	defer func() { stopHealth() }()
	d := &devNodes{dir: cfg.DataDir, nodes: all, out: c.OutOrStdout(), err: c.ErrOrStderr()}
	if format, _ := c.Flags().GetString("format"); format != "table" {
		d.out = d.err // standard output has only the addresses
	}
	err = d.run(c.Context(), func() {
		stopHealth = serveHealth(slog.Default(), func() error { return nil })
		d.mu.Lock()
		defer d.mu.Unlock()
		if done, _ := printJSON(c, devAddressesOf(d.dir, shown...)); !done {
			nodesBanner(d.out, shown, time.Since(begin))
		}
	})
	if c.Context().Err() != nil {
		d.say(d.err, "closed")
	}
	return err
}

func nodesBanner(w io.Writer, all []server.Config, took time.Duration) {
	first := &all[0]
	var addrs string
	for i := range all {
		if i > 0 {
			addrs += ","
		}
		addrs += all[i].KafkaAddr
	}
	fmt.Fprintf(w, "tidewater is ready after %d ms: %d brokers, each with its configuration in %s/node-N.yaml\n",
		took.Milliseconds(), len(all), filepath.Dir(first.DataDir))
	if first.AdminAddr != "" {
		fmt.Fprintf(w, "  console   %s://%s\n", adminScheme(*first), first.AdminAddr)
	}
	fmt.Fprintf(w, "  Kafka     %s\n  bucket    %s\n", addrs, first.Bucket)
	if first.RegistryAddr != "" {
		fmt.Fprintf(w, "  registry  http://%s (one schema registry, served by every broker)\n", first.RegistryAddr)
	}
	if first.ProxyAddr != "" {
		fmt.Fprintf(w, "  proxy     %s://%s (every broker serves every consumer)\n", first.HTTPScheme(), first.ProxyAddr)
	}
	if first.CatalogAddr != "" {
		fmt.Fprintf(w, "  catalog   http://%s (one catalog, served by every broker)\n", first.CatalogAddr)
	}
	if first.AdminAddr != "" {
		fmt.Fprintf(w, "  admin     %s://%s/metrics\n", adminScheme(*first), first.AdminAddr)
	}
	if first.ProxyAddr != "" {
		fmt.Fprintf(w, "\n  %s\n", curlHint(first.HTTPScheme(), first.ProxyAddr))
	}
	fmt.Fprintf(w, "\n  Try kill -9 on a node's pid: the others take over, and the node restarts after %s.\n  Press Ctrl-C to stop all.\n", nodeAgain)
}
