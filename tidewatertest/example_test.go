package tidewatertest_test

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/tidewatertest"
)

// This is the body of a test. The package's TestMain calls [tidewatertest.Main].
func ExampleStart() {
	cluster := tidewatertest.Start(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.KafkaAddrs()...), kgo.AllowAutoTopicCreation(), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("tent")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if records := client.PollFetches(t.Context()).Records(); len(records) != 1 || string(records[0].Value) != "tent" {
		t.Errorf("consumed %v, want the order", records)
	}
}
