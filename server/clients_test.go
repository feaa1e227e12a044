package server

import (
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/test/testclient"
)

// The tests of this package use private fields of the broker, so they cannot import tidewatertest,
// which imports this package. They share their clients with test/integration. These are short names
// for the frequent ones.
var (
	batchOf    = testclient.BatchOf
	loginAs    = testclient.LoginAs
	openClient = testclient.Open
	tiered     = testclient.Tiered
	until      = testclient.Until
	value      = testclient.Value
	wantCode   = testclient.WantCode
	withTable  = testclient.WithTable
	writeToken = testclient.WriteFile
)

func newBrowser(n *node) *testclient.Browser { return testclient.NewBrowser(n.t, n.AdminAddr()) }

func proxyOf(n *node) testclient.Proxy { return testclient.NewProxy(n.t, n.ProxyAddr()) }

// clients returns the node's present clients. A test may replace them, for example to log in.
func (n *node) clients() testclient.Kafka {
	return testclient.Kafka{T: n.t, Client: n.client, Admin: n.admin}
}

func (n *node) fill(topic string, partition int32, from, to int) {
	n.t.Helper()
	n.clients().Fill(topic, partition, from, to)
}

func (n *node) read(topic string, partition int32, from record.Offset) ([]string, error) {
	return n.clients().Read(topic, partition, from)
}

func (n *node) holds(topic string, partition int32, count int) error {
	return n.clients().Holds(topic, partition, count)
}

func (n *node) mustHold(topic string, partition int32, count int) {
	n.t.Helper()
	n.clients().MustHold(topic, partition, count)
}

func (n *node) delete(topics ...string) {
	n.t.Helper()
	n.clients().Delete(topics...)
}

func (n *node) commitOffset(group, topic string, offsets ...int64) error {
	return n.clients().CommitOffset(group, topic, offsets...)
}

func (n *node) wantCommitted(group, topic string, want int64) {
	n.t.Helper()
	n.clients().WantCommitted(group, topic, want)
}

func (n *node) beginWith(id, topic, value string, opts ...kgo.Opt) *kgo.Client {
	n.t.Helper()
	return testclient.Begin(n.t, n.KafkaAddr(), id, topic, value, opts...)
}

func (n *node) ask(method, path, token string) (int, string) {
	n.t.Helper()
	return testclient.AskAdmin(n.t, n.AdminAddr(), method, path, token)
}

func (n *node) wantStatus(method, path, token string, status int, word string) {
	n.t.Helper()
	testclient.WantAdminStatus(n.t, n.AdminAddr(), method, path, token, status, word)
}

func (n *node) tryProduce(topic string, partition int32, batch []byte) (kmsg.ProduceResponseTopicPartition, error) {
	n.t.Helper()
	var id record.TopicID
	if t := n.controller.View().TopicByName(topic); t != nil {
		id = t.ID
	}
	return n.clients().SendBatch(n.cfg.NodeID, topic, id, partition, batch)
}
