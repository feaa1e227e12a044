package peer

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

//go:embed pom.xml
var pom []byte

//go:embed log4j2.xml
var logging []byte

// Kafka is a downloaded Kafka installation.
type Kafka struct {
	Version string
	java    string
	dir     string // this version's directory; the jars are in libs/
}

// Gather returns the Kafka version that pom.xml names. It downloads it into dir unless a complete
// copy is already there.
func Gather(ctx context.Context, dir string) (*Kafka, error) { return gather(ctx, dir, pom) }

// GatherForSink is Gather for the newest Kafka in which the Iceberg sink runs. The sink needs the
// class AppInfoParser in a package that Kafka 4.4 has moved it out of.
func GatherForSink(ctx context.Context, dir string) (*Kafka, error) {
	return gather(ctx, dir, kafkaVersion.ReplaceAll(pom, []byte("<kafka.version>4.3.1</kafka.version>")))
}

var kafkaVersion = regexp.MustCompile(`<kafka.version>(.*)</kafka.version>`)

func gather(ctx context.Context, dir string, pom []byte) (*Kafka, error) {
	java, err := need("java", "a Java runtime: apt-get install default-jre-headless")
	if err != nil {
		return nil, err
	}
	version := kafkaVersion.FindSubmatch(pom)
	if version == nil {
		return nil, errors.New("pom.xml names no version of Kafka")
	}
	k := &Kafka{Version: string(version[1]), java: java}
	k.dir = filepath.Join(dir, "kafka-"+k.Version)
	if have, err := os.ReadFile(filepath.Join(k.dir, "pom.xml")); err == nil && string(have) == string(pom) {
		return k, k.writeLogging()
	}
	if err := fetch(ctx, k.dir, pom); err != nil {
		return nil, fmt.Errorf("gather Kafka %s: %w", k.Version, err)
	}
	return k, k.writeLogging()
}

// fetch downloads the jars into dir. It creates pom.xml last, so that file marks a complete
// download.
func fetch(ctx context.Context, dir string, pom []byte) error {
	maven, err := need("mvn", "Maven: apt-get install maven")
	if err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	asked := filepath.Join(dir, "pom.xml.asked")
	if err := os.WriteFile(asked, pom, 0o644); err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, maven, "-q", "-B", "-f", asked, "dependency:copy-dependencies",
		"-DincludeScope=runtime", "-DoutputDirectory="+filepath.Join(dir, "libs")).CombinedOutput()
	if err != nil {
		return fmt.Errorf("mvn: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return os.Rename(asked, filepath.Join(dir, "pom.xml"))
}

// Libs returns the directory with the jars of the broker and the tools.
func (k *Kafka) Libs() string { return filepath.Join(k.dir, "libs") }

func (k *Kafka) writeLogging() error { return os.WriteFile(k.logging(), logging, 0o644) }

func need(program, install string) (string, error) {
	path, err := exec.LookPath(program)
	if err != nil {
		return "", fmt.Errorf("%s is not installed; the comparison needs %s", program, install)
	}
	return path, nil
}

func (k *Kafka) logging() string { return filepath.Join(k.dir, "log4j2.xml") }
