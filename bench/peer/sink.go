package peer

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

//go:embed sink.xml
var sinkPOM []byte

// The heap limits of Kafka's scripts connect-standalone and connect-distributed.
const connectHeapMin, connectHeapMax = "256m", "2g"

// Sink is the Apache Iceberg sink for Kafka Connect.
type Sink struct {
	Version string
	dir     string // a plugin path of Connect, with libs/ as its only plugin
}

// GatherSink returns the sink of sink.xml below dir. It downloads the jars if they are missing.
func GatherSink(ctx context.Context, dir string) (*Sink, error) {
	version := regexp.MustCompile(`<iceberg.version>(.*)</iceberg.version>`).FindSubmatch(sinkPOM)
	if version == nil {
		return nil, errors.New("sink.xml names no version of Iceberg")
	}
	s := &Sink{Version: string(version[1])}
	s.dir = filepath.Join(dir, "iceberg-sink-"+s.Version)
	if have, err := os.ReadFile(filepath.Join(s.dir, "pom.xml")); err == nil && bytes.Equal(have, sinkPOM) {
		return s, nil
	}
	if err := fetch(ctx, s.dir, sinkPOM); err != nil {
		return nil, fmt.Errorf("gather Iceberg sink %s: %w", s.Version, err)
	}
	return s, nil
}

// Connect returns the command that runs a standalone Connect worker with one connector of the sink.
// worker and connector are lines of properties; Connect writes them to files in dir.
func (k *Kafka) Connect(s *Sink, dir string, worker, connector []string) (*exec.Cmd, error) {
	workerFile, connectorFile := filepath.Join(dir, "worker.properties"), filepath.Join(dir, "connector.properties")
	err := errors.Join(
		writeProperties(workerFile, worker, "plugin.path="+s.dir, "offset.storage.file.filename="+filepath.Join(dir, "connect.offsets")),
		writeProperties(connectorFile, connector, "connector.class=org.apache.iceberg.connect.IcebergSinkConnector"))
	if err != nil {
		return nil, err
	}
	cmd := k.command(connectHeapMax, "INFO", "org.apache.kafka.connect.cli.ConnectStandalone", workerFile, connectorFile)
	cmd.Args[slices.Index(cmd.Args, "-Xms"+connectHeapMax)] = "-Xms" + connectHeapMin
	return cmd, nil
}

func writeProperties(file string, lines []string, more ...string) error {
	return os.WriteFile(file, []byte(strings.Join(slices.Concat(lines, more), "\n")+"\n"), 0o644)
}
