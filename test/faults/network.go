package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

const (
	// subnet holds every address; it exists only inside the namespaces.
	subnet      = "10.77.0."
	clientsHost = 1
	storeHost   = 200
	// insideEnv is set when the harness already runs in the clients' namespace.
	insideEnv = "TIDEWATER_HARNESS_INSIDE"
	netnsDir  = "/run/netns/"
)

// network is a bridge in the clients' namespace, with a veth pair to each other namespace.
type network struct {
	names map[int]string // namespace names, by the last octet of the address
}

// enter re-executes the harness in new network and mount namespaces, and returns its exit code. The
// kernel removes everything created in them, including further namespaces, when their last process
// exits, even after a kill -9.
func enter() (code int, err error) {
	cmd := exec.Command("unshare", append([]string{"--net", "--mount", "--propagation", "private", os.Args[0]}, os.Args[1:]...)...)
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	// Ctrl-C reaches both processes. If only this one dies, the inner one gets SIGTERM and stops its
	// brokers.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	err = cmd.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode(), nil
	}
	return 0, err
}

// openNetwork creates the bridge, and a namespace and a veth pair for each host.
func openNetwork(ctx context.Context, hosts []int) (*network, error) {
	n := &network{names: map[int]string{}}
	steps := [][]string{
		{"mkdir", "-p", netnsDir},
		{"mount", "-t", "tmpfs", "none", netnsDir}, // hides the namespaces' names from the rest of the machine
		{"ip", "link", "set", "lo", "up"},
		{"ip", "link", "add", "br0", "type", "bridge"},
		{"ip", "addr", "add", address(clientsHost) + "/24", "dev", "br0"},
		{"ip", "link", "set", "br0", "up"},
	}
	for _, h := range hosts {
		name, leg := fmt.Sprintf("host%d", h), fmt.Sprintf("leg%d", h)
		n.names[h] = name
		inside := []string{"nsenter", "--net=" + netnsDir + name}
		steps = append(steps,
			[]string{"ip", "netns", "add", name},
			[]string{"ip", "link", "add", leg, "type", "veth", "peer", "name", "eth0", "netns", name},
			[]string{"ip", "link", "set", leg, "master", "br0", "up"},
			append(inside, "ip", "link", "set", "lo", "up"),
			append(inside, "ip", "addr", "add", address(h)+"/24", "dev", "eth0"),
			append(inside, "ip", "link", "set", "eth0", "up"))
	}
	for _, step := range steps {
		if err := runTool(ctx, step...); err != nil {
			return nil, err
		}
	}
	return n, nil
}

func address(host int) string { return fmt.Sprintf("%s%d", subnet, host) }

// command returns a command that runs in a host's namespace.
func (n *network) command(host int, args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--net=" + netnsDir + n.names[host]}, args...)...)
}

// cut drops the packets that one host sends to another. The opposite direction stays open, although
// TCP soon stalls without acknowledgements.
func (n *network) cut(ctx context.Context, from, to int) error {
	return runTool(ctx, n.command(from, "ip", "route", "replace", "blackhole", address(to)+"/32").Args...)
}

// heal undoes every cut of packets that a host sends.
func (n *network) heal(ctx context.Context, from int) error {
	return runTool(ctx, n.command(from, "ip", "route", "flush", "type", "blackhole").Args...)
}

// runTool runs a command and waits for it. If it fails, the error includes its output.
func runTool(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
