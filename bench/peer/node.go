package peer

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"tidewater/internal/devenv/run"
)

// heap is the default heap size of kafka-server-start.
const heap = "1g"

// Node is one broker with its controller.
type Node struct {
	ID         int
	Dir        string // holds its properties and its data
	Addr       string // the address of the client listener
	Advertised string // the advertised address; Addr if empty
	Controller string // the address of the controller listener
}

// Cluster describes a cluster's nodes and the settings that differ from Kafka's defaults.
type Cluster struct {
	ID    string
	Nodes []Node
	// Durable makes a broker sync each append before it acks (log.flush.interval.messages=1).
	Durable bool
	// Properties are further lines of server.properties.
	Properties []string
}

// NewCluster describes a cluster with directories below dir and free ports. It starts nothing.
func NewCluster(dir string, nodes int, durable bool) (*Cluster, error) {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	c := &Cluster{ID: base64.RawURLEncoding.EncodeToString(id[:]), Durable: durable}
	first, err := run.FreePorts(2 * nodes)
	if err != nil {
		return nil, err
	}
	for n := range nodes {
		c.Nodes = append(c.Nodes, Node{ID: n + 1, Dir: filepath.Join(dir, fmt.Sprintf("kafka-%d", n+1)),
			Addr: run.Loopback(first + 2*n), Controller: run.Loopback(first + 2*n + 1)})
	}
	return c, nil
}

// Prepare writes a node's properties and formats its data directory.
func (k *Kafka) Prepare(c *Cluster, n Node) error {
	if err := os.MkdirAll(n.Dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(n.properties(), []byte(c.properties(n)), 0o644); err != nil {
		return err
	}
	out, err := k.Tool("kafka.tools.StorageTool", "format", "--cluster-id="+c.ID, "-c", n.properties()).CombinedOutput()
	if err != nil {
		return fmt.Errorf("format the data directory of Kafka node %d: %w: %s", n.ID, err, out)
	}
	return nil
}

// Broker returns the command that runs a node.
func (k *Kafka) Broker(n Node) *exec.Cmd {
	return k.command(heap, "INFO", "kafka.Kafka", n.properties())
}

// Tool returns the command that runs the Kafka tool with the given main class. The tool logs only
// warnings and errors.
func (k *Kafka) Tool(class string, args ...string) *exec.Cmd {
	return k.command("512m", "WARN", class, args...)
}

// command returns a command that runs a class with the JVM options of Kafka's own scripts.
func (k *Kafka) command(heap, level, class string, args ...string) *exec.Cmd {
	return exec.Command(k.java, append([]string{"-Xms" + heap, "-Xmx" + heap, "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
		"-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true",
		"-Dlog4j2.configurationFile=" + k.logging(), "-Dbench.level=" + level, "-cp", filepath.Join(k.Libs(), "*"), class}, args...)...)
}

// Data returns the node's log directory (log.dirs).
func (n Node) Data() string { return filepath.Join(n.Dir, "data") }

func (n Node) properties() string { return filepath.Join(n.Dir, "server.properties") }

// properties returns server.properties for a cluster of one or three nodes on loopback. Kafka
// deletes segment files after a second instead of a minute, to free space for the next run.
func (c *Cluster) properties(n Node) string {
	var voters []string
	for _, v := range c.Nodes {
		voters = append(voters, fmt.Sprintf("%d@%s", v.ID, v.Controller))
	}
	advertised := n.Advertised
	if advertised == "" {
		advertised = n.Addr
	}
	replicas := min(3, len(c.Nodes))
	lines := []string{
		"process.roles=broker,controller",
		fmt.Sprintf("node.id=%d", n.ID),
		fmt.Sprintf("listeners=PLAINTEXT://%s,CONTROLLER://%s", n.Addr, n.Controller),
		"advertised.listeners=PLAINTEXT://" + advertised,
		"controller.listener.names=CONTROLLER",
		"controller.quorum.voters=" + strings.Join(voters, ","),
		"log.dirs=" + n.Data(),
		"log.segment.delete.delay.ms=1000",
		fmt.Sprintf("offsets.topic.replication.factor=%d", replicas),
		fmt.Sprintf("transaction.state.log.replication.factor=%d", replicas),
		fmt.Sprintf("transaction.state.log.min.isr=%d", max(1, replicas-1)),
		fmt.Sprintf("share.coordinator.state.topic.replication.factor=%d", replicas),
		fmt.Sprintf("share.coordinator.state.topic.min.isr=%d", max(1, replicas-1)),
		fmt.Sprintf("min.insync.replicas=%d", max(1, replicas-1)),
	}
	if c.Durable {
		lines = append(lines, "log.flush.interval.messages=1")
	}
	return strings.Join(append(lines, c.Properties...), "\n") + "\n"
}
