package main

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// confluentPackage carries librdkafka's sources and their tests.
const confluentPackage = "node_modules/@confluentinc/kafka-javascript"

// buildConfluent gets Confluent's JavaScript client. Its package would fetch a
// built librdkafka from elsewhere, so that is built here from the package's sources.
func buildConfluent(ctx context.Context, dir string) ([]string, error) {
	run, err := javaScript("confluent.js")(ctx, dir)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(dir, confluentPackage, "build/Release/confluent-kafka-javascript.node")); err == nil {
		return run, nil
	}
	// Without a number, make starts all compilers at once.
	rules := filepath.Join(dir, confluentPackage, "deps/librdkafka.gyp")
	text, err := os.ReadFile(rules)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(rules, bytes.ReplaceAll(text, []byte(`"-j",`), []byte(`"-j2",`)), 0o644); err != nil {
		return nil, err
	}
	node, err := exec.CommandContext(ctx, "node", "-p", "process.execPath").Output()
	if err != nil {
		return nil, err
	}
	headers := filepath.Dir(filepath.Dir(strings.TrimSpace(string(node))))
	return run, command(ctx, dir, "env", "CKJS_LINKING=dynamic", "npm", "rebuild", "--build-from-source",
		"--nodedir="+headers, "@confluentinc/kafka-javascript")
}

// buildLibrdkafka builds the tests of librdkafka itself.
func buildLibrdkafka(ctx context.Context, dir string) ([]string, error) {
	if _, err := buildConfluent(ctx, dir); err != nil {
		return nil, err
	}
	run, err := kafkaTools("librdkafka.py")(ctx, dir) // some tests call Kafka's scripts
	if err != nil {
		return nil, err
	}
	tests := filepath.Join(dir, confluentPackage, "deps/librdkafka/tests")
	return append(run, tests), command(ctx, tests, "make", "-j2", "build")
}
