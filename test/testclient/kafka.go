package testclient

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/internal/testwait"
)

// A client of Open repeats a request after RetryPause, for up to RetryFor. The default of 20
// retries would be over before a coordinator on a busy machine has loaded its state.
const RetryPause, RetryFor = 20 * time.Millisecond, 30 * time.Second

// Open makes a client that ends with the test.
func Open(t *testing.T, addr string, opts ...kgo.Opt) (*kgo.Client, *kadm.Client) {
	t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addr), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0), kgo.MetadataMinAge(20 * time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return RetryPause }),
		kgo.RequestRetries(int(RetryFor / RetryPause))}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(int32(testwait.Max.Milliseconds()))
	return client, admin
}

// LoginAs returns the options for a login with SCRAM-SHA-512.
func LoginAs(user, password string) []kgo.Opt {
	return []kgo.Opt{kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism())}
}

// Kafka is a client whose methods fail the test, unless they return an error.
type Kafka struct {
	T      *testing.T
	Client *kgo.Client
	Admin  *kadm.Client
}

// NewKafka connects to a broker until the test ends.
func NewKafka(t *testing.T, addr string) Kafka {
	t.Helper()
	client, admin := Open(t, addr)
	return Kafka{t, client, admin}
}

// Delete deletes topics.
func (k Kafka) Delete(topics ...string) {
	k.T.Helper()
	r, err := k.Admin.DeleteTopics(k.T.Context(), topics...)
	if err == nil {
		err = r.Error()
	}
	if err != nil {
		k.T.Fatal(err)
	}
}

// CommitOffset commits one offset for each partition, from partition 0 on.
func (k Kafka) CommitOffset(group, topic string, offsets ...int64) error {
	all := kadm.Offsets{}
	for p, at := range offsets {
		all.Add(kadm.Offset{Topic: topic, Partition: int32(p), At: at, LeaderEpoch: -1})
	}
	r, err := k.Admin.CommitOffsets(k.T.Context(), group, all)
	if err != nil {
		return err
	}
	return r.Error()
}

// WantCommitted waits until a group has an offset in partition 0.
func (k Kafka) WantCommitted(group, topic string, want int64) {
	k.T.Helper()
	Until(k.T, "the group has its offset", func() error {
		all, err := k.Admin.FetchOffsets(k.T.Context(), group)
		if o, ok := all.Lookup(topic, 0); err == nil && (!ok || o.At != want) {
			err = fmt.Errorf("group %s is at %d (%v), want %d", group, o.At, ok, want)
		}
		return err
	})
}

// SetQuota sets a quota for a client id.
func (k Kafka) SetQuota(clientID, key string, value float64) {
	k.T.Helper()
	done, err := k.Admin.AlterClientQuotas(k.T.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &clientID}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: key, Value: value}}}})
	if err != nil || done[0].Err != nil {
		k.T.Fatalf("set %s of %s: %+v, %v", key, clientID, done, err)
	}
}

// SetGroup sets a property of a group.
func (k Kafka) SetGroup(group, name, value string) {
	k.T.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	res := kmsg.NewIncrementalAlterConfigsRequestResource()
	res.ResourceType, res.ResourceName = kmsg.ConfigResourceTypeGroupConfig, group
	res.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}
	req.Resources = append(req.Resources, res)
	resp, err := req.RequestWith(k.T.Context(), k.Client)
	if err != nil || resp.Resources[0].ErrorCode != 0 {
		k.T.Fatalf("set %s of group %s: %+v, %v", name, group, resp, err)
	}
}

// Tiered returns the properties of a topic that goes to the bucket at once.
func Tiered() map[string]string {
	return map[string]string{"remote.storage.enable": "true", "segment.ms": "200"}
}

// WithTable is Tiered with a table that commits twice a second.
func WithTable() map[string]string {
	c := Tiered()
	c["tidewater.iceberg.mode"] = "key_value"
	c["tidewater.iceberg.target.lag.ms"] = "500"
	return c
}
