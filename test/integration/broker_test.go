package integration

import (
	"errors"
	"flag"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/memory"
	"tidewater/test/testclient"
	"tidewater/tidewatertest"
)

// These tests wait more than they work, so several of them run at a time.
func TestMain(m *testing.M) {
	tidewatertest.Main()
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	m.Run()
}

// nodeID is the id of a test's only broker.
const nodeID = 1

var set = tidewatertest.Setting

// broker is a running broker with a Kafka client.
type broker struct {
	*tidewatertest.Broker
	testclient.Kafka
	topicIDs map[string]kadm.TopicID
}

// start starts a broker with the least memory, and without a bucket.
func start(t *testing.T, opts ...tidewatertest.Option) *broker {
	t.Helper()
	return startWithBucket(t, append([]tidewatertest.Option{set("bucket", ""), set("catalog-addr", ""),
		set("memory", fmt.Sprint(memory.TotalMin))}, opts...)...)
}

// startWithBucket starts a broker for tiered topics and tables.
func startWithBucket(t *testing.T, opts ...tidewatertest.Option) *broker {
	t.Helper()
	b := tidewatertest.Start(t, append([]tidewatertest.Option{set("auto-create-topics", "false"), set("tail-every", "100ms")}, opts...)...).Brokers[0]
	return &broker{b, testclient.NewKafka(t, b.KafkaAddr()), map[string]kadm.TopicID{}}
}

func (b *broker) browser() *testclient.Browser { return testclient.NewBrowser(b.T, b.AdminAddr()) }

func (b *broker) proxy() testclient.Proxy { return testclient.NewProxy(b.T, b.ProxyAddr()) }

// topic creates a topic, and waits until its partitions have leaders.
func (b *broker) topic(name string, partitions int32, properties map[string]string) {
	b.T.Helper()
	values := map[string]*string{}
	for key, value := range properties {
		values[key] = &value
	}
	created, err := b.Admin.CreateTopic(b.T.Context(), partitions, 1, values, name)
	if err != nil {
		b.T.Fatalf("create topic %s: %v: %s", name, err, created.ErrMessage)
	}
	b.topicIDs[name] = created.ID
	testclient.Until(b.T, "the partitions have leaders", func() error {
		topic := b.metadata(kmsg.MetadataRequestTopic{Topic: &name}).Topics[0]
		err := kerr.ErrorForCode(topic.ErrorCode)
		for _, p := range topic.Partitions {
			err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
		}
		return err
	})
}

func (b *broker) clusterID() string { return *b.metadata().ClusterID }

// metadata asks the broker, and not the client's cache.
func (b *broker) metadata(topics ...kmsg.MetadataRequestTopic) *kmsg.MetadataResponse {
	b.T.Helper()
	response, err := (&kmsg.MetadataRequest{Topics: topics}).RequestWith(b.T.Context(), b.Client.SeedBrokers()[0])
	if err != nil {
		b.T.Fatal(err)
	}
	return response
}

// produce sends one batch as it is, and returns the answer without retries.
func (b *broker) produce(topic string, partition int32, batch []byte) kmsg.ProduceResponseTopicPartition {
	b.T.Helper()
	answer, err := b.SendBatch(nodeID, topic, b.topicIDs[topic], partition, batch)
	if err != nil {
		b.T.Fatalf("produce to %s-%d: %v", topic, partition, err)
	}
	return answer
}

func (b *broker) wantStatus(method, path, token string, status int, word string) {
	b.T.Helper()
	testclient.WantAdminStatus(b.T, b.AdminAddr(), method, path, token, status, word)
}
