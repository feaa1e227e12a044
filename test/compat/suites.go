package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"tidewater/internal/devenv/run"
)

// suite is what one project wrote, or a script for its client.
type suite struct {
	name     string
	nodesMin int // brokers that it needs
	// advertised is the first port that clients must find brokers at, 0 for any.
	advertised int
	// second: there is another cluster, of one broker.
	second bool
	// replica: Tidewater has a read replica.
	replica bool
	// unbalanced turns Tidewater's balancer off. Kafka never moves a replica by itself, and some tests
	// do not retry after a change of leader.
	unbalanced bool
	// known are the tests that fail for a reason in README.md. They fail no run.
	known []string
	// only returns the arguments that run some of the tests. It is nil if they depend on each other.
	only func(tests []string) []string
	// settings are what the project sets in its own brokers.
	settings []setting
	// prepare gets the suite into dir, or finds it there, and returns its command.
	prepare func(ctx context.Context, dir string) ([]string, error)
	// environment says where the brokers are; it may start what stands between.
	environment func(ctx context.Context, w *testbed) ([]string, error)
}

// setting is the same of both: a flag of Tidewater's, a line of server.properties.
type setting struct{ tidewater, kafka string }

// Sarama's tests want no topic that they did not make. librdkafka's make some by their
// first use, count on four partitions then, and on Kafka's wait for a group's second
// member; they try ACLs, and locks of share groups that end soon.
var (
	saramaSettings     = []setting{{"--auto-create-topics=false", "auto.create.topics.enable=false"}}
	librdkafkaSettings = []setting{
		{"--default-partitions=4", "num.partitions=4"},
		{"--authorization", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"},
		{"--allow-without-acl", "allow.everyone.if.no.acl.found=true"},
		// Kafka's own brokers are anonymous here, and need each other before ACLs are read.
		// So are the tests' clients, which Kafka refuses nothing then.
		{"--super-users=User:admin", "super.users=User:admin;User:ANONYMOUS"},
		{"--group-initial-delay=3s", "group.initial.rebalance.delay.ms=3000"},
		{"--kafka-properties=group.share.min.record.lock.duration.ms=1000", "group.share.min.record.lock.duration.ms=1000"},
	}
)

func suites() []suite {
	return []suite{
		{name: "franz-go", only: goTests, prepare: buildFranz, environment: franzEnvironment},
		{name: "sarama", nodesMin: 3, advertised: saramaPort, settings: saramaSettings, prepare: buildSarama, environment: saramaEnvironment,
			only: goTests, known: []string{"TestFuncAdminDescribeLogDirs", "TestFuncAdminListOffsets"}},
		{name: "kafka-python", prepare: python("kafka_python.py"), environment: scriptEnvironment, known: []string{"api_versions"}},
		{name: "aiokafka", prepare: python("aio_kafka.py"), environment: scriptEnvironment},
		{name: "confluent-python", prepare: python("confluent.py"), environment: scriptEnvironment},
		{name: "kafkajs", prepare: javaScript("kafkajs.js"), environment: scriptEnvironment},
		{name: "confluent-javascript", prepare: buildConfluent, environment: scriptEnvironment},
		{name: "histories", replica: true, prepare: buildHistories, environment: scriptEnvironment},
		{name: "librdkafka", unbalanced: true, only: librdkafkaTests, settings: librdkafkaSettings, prepare: buildLibrdkafka, environment: scriptEnvironment},
		{name: "kafka-tools", prepare: kafkaTools("kafka_tools.py"), environment: scriptEnvironment},
		{name: "connect", prepare: kafkaConnect("connect.py"), environment: scriptEnvironment},
		{name: "mirrormaker", second: true, prepare: kafkaConnect("mirror.py"), environment: scriptEnvironment},
		{name: "spark", prepare: spark, environment: scriptEnvironment},
	}
}

// goTests selects tests of a Go binary. Its flag comes last, so it replaces an earlier one.
func goTests(tests []string) []string {
	return []string{"-test.run", "^(" + strings.Join(tests, "|") + ")$"}
}

// librdkafkaTests selects tests by the numbers with which their names begin.
func librdkafkaTests(tests []string) (numbers []string) {
	for _, name := range tests {
		number, _, _ := strings.Cut(name, "_")
		numbers = append(numbers, number)
	}
	return numbers
}

// franzTests are those of franz-go's client that need a broker; the others pass
// against a closed port.
const franzTests = "^Test(UnknownGroupOffsetFetchPinned|Ping|Issue1034|Issue325|Issue337|Issue434|Issue523|Issue648|Issue769|Issue810|Issue831|Issue865|" +
	"ConsumeTopicRetrieval.*|ConsumeRegex.*|848RegexBrokerResolves|DirectPartitionPurge|AddRemovePartitions|PauseIssue.*|IssueFetchLarger.*|" +
	"Pooling|HookPollStart|ConsumeMaxDecompressBatchBytes|Client_Produce.*|IssueProduce.*|Group.*|ShareGroup.*|TxnEtl)$"

func buildFranz(ctx context.Context, dir string) ([]string, error) {
	// Go modules carry their tests: these are of the version in go.mod.
	binary := filepath.Join(dir, "franz-go.test")
	return []string{binary, "-test.v", "-test.timeout", suiteMax.String(), "-test.run", franzTests},
		command(ctx, "", "go", "test", "-c", "-o", binary, "github.com/twmb/franz-go/pkg/kgo")
}

func franzEnvironment(_ context.Context, w *testbed) ([]string, error) {
	return []string{"KGO_SEEDS=" + w.list(), "KGO_TEST_RF=" + strconv.Itoa(w.nodes), "KGO_TEST_RECORDS=20000", "KGO_LOG_LEVEL=none"}, nil
}

// What Sarama's tests are built with. Its brokers are behind Toxiproxy, by
// which the tests cut connections.
const (
	saramaModule = "github.com/IBM/sarama@v1.62.0"
	proxyModule  = "github.com/Shopify/toxiproxy/v2/cmd/server@v2.12.0"
	saramaPort   = 29091
	saramaNodes  = 5 // that its tests speak of
)

// saramaSkipped are tests that stop brokers with Docker, or run Java in it.
const saramaSkipped = "Java|TestConsumerFetchFollowerFailover|TestFuncAdminListConsumerGroupOffsets$|TestFuncConsumerGroupCooperative|" +
	"TestFuncDescribeTransactions|TestFuncIdempotentBufferedSequence|TestFuncTxnProduceWithBrokerFailure"

func buildSarama(ctx context.Context, dir string) ([]string, error) {
	module := filepath.Join(dir, "sarama")
	if err := os.MkdirAll(module, 0o755); err != nil {
		return nil, err
	}
	path, _, _ := strings.Cut(saramaModule, "@")
	for name, text := range map[string]string{"go.mod": "module suites\n", "suites.go": "package suites\n\nimport _ \"" + path + "\"\n"} {
		if err := os.WriteFile(filepath.Join(module, name), []byte(text), 0o644); err != nil {
			return nil, err
		}
	}
	binary := filepath.Join(dir, filepath.Base(saramaModule)+".test")
	args := []string{binary, "-test.v", "-test.timeout", suiteMax.String(), "-test.run",
		"^Test(Func|Version|Consumer|ReadOnly|Interceptors|AsyncProducerRemote)",
		"-test.skip", saramaSkipped}
	if _, err := os.Stat(binary); err == nil {
		return args, nil
	}
	for _, step := range [][]string{
		{"env", "GOBIN=" + filepath.Join(dir, "toxiproxy"), "go", "install", proxyModule},
		{"go", "get", "-t", saramaModule},
		{"go", "test", "-c", "-tags", "functional", "-o", binary, path},
	} {
		if err := command(ctx, module, step...); err != nil {
			return nil, err
		}
	}
	return args, nil
}

func saramaEnvironment(ctx context.Context, w *testbed) ([]string, error) {
	at, err := run.FreePorts(1)
	if err != nil {
		return nil, err
	}
	if _, err := w.processes.Start("toxiproxy", exec.Command(filepath.Join(w.tools, "toxiproxy", "server"),
		"-host", "127.0.0.1", "-port", strconv.Itoa(at))); err != nil {
		return nil, err
	}
	address := "http://" + run.Loopback(at)
	if err := proxies(ctx, address, w); err != nil {
		return nil, fmt.Errorf("set up toxiproxy: %w", err)
	}
	return []string{"TOXIPROXY_ADDR=" + address, "KAFKA_VERSION=4.0.0"}, nil
}

// command runs one step of a preparation, and reports its output if it fails.
func command(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}
