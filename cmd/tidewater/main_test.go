package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A command that deletes for good takes nothing by default: what is left out
// is asked for, before any broker is.
func TestTrimWantsPartitionAndOffset(t *testing.T) {
	refused(t, []string{"topic", "trim", "orders", "--before", "1"}, `"partition" not set`, "--partition P")
	refused(t, []string{"topic", "trim", "orders", "--partition", "1"}, `"before" not set`)
}

// The properties go through the Kafka API. With only --admin, the command would change whichever
// cluster has the default Kafka address.
func TestClusterPropertiesRefuseAnAdminAddressAlone(t *testing.T) {
	refused(t, []string{"cluster", "properties", "--admin", "127.0.0.1:1", "--set", "no value"}, "--admin", "--brokers")
}

// Typing errors in a command, a flag, the configuration file and the environment.
// Shows that each is named, all of a file at once, with what was probably meant.
func TestTypingErrorsAreNamed(t *testing.T) {
	refused(t, []string{"borker"}, `"borker", did you mean "broker"?`)
	refused(t, []string{"topic", "creat", "orders"}, `did you mean "create"?`)
	refused(t, []string{"broker", "--kafka-adr", "a:1"}, `did you mean "kafka-addr"?`)
	path := filepath.Join(t.TempDir(), configFile)
	if err := os.WriteFile(path, []byte("kafka_addr: a:1\nnonsense: 1\nnode-id: one\nmemory: 512MB\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TIDEWATER_KAFKA_ADR", "a:1")
	t.Setenv("TIDEWATER_PORT", "tcp://10.0.0.1:9092")
	refused(t, []string{"broker", "--config", path}, `unknown key "kafka_addr", did you mean "kafka-addr"?`, `unknown key "nonsense" (`,
		`node-id: "one" is not a number`, `memory: "512MB": want a number of bytes, such as 536870912 or 512MiB`,
		`unknown environment variable TIDEWATER_KAFKA_ADR is ignored, did you mean "TIDEWATER_KAFKA_ADDR"?`)
	if _, bad, _ := cli(t, "", "broker", "--config", path); strings.Contains(bad, "TIDEWATER_PORT") {
		t.Errorf("a variable that Kubernetes sets is taken for a typing error: %s", bad)
	}
}

// Shows that -o is the short form of --format, and that it is checked before a
// broker is asked.
func TestShortOutput(t *testing.T) {
	refused(t, []string{"topic", "list", "-o", "xml"}, "want table, json or yaml")
}

// A key of the configuration file is left without a value. Shows that it is empty then,
// and not a rack, or a directory, with a name of its own.
func TestKeyWithoutAValueIsEmpty(t *testing.T) {
	path := filepath.Join(t.TempDir(), configFile)
	if err := os.WriteFile(path, []byte("node-id: 7\nrack:\nseeds:\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	keys, err := readConfigFile(path)
	if err != nil || len(keys) != 3 || keys["node-id"] != "7" || keys["rack"] != "" || keys["seeds"] != "" {
		t.Errorf("%q, %v", keys, err)
	}
}
