package examples

import (
	"encoding/json"
	"os"
	"os/exec"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func startTidewater(t *testing.T) (addresses struct{ Brokers, Registry, Catalog string }) {
	process := exec.Command("tidewater", "dev", "--temporary", "--format", "json")
	process.Stderr = t.Output()
	out, err := process.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		process.Process.Signal(os.Interrupt)
		process.Wait()
	})
	if err := json.NewDecoder(out).Decode(&addresses); err != nil { // the line comes when all is ready
		t.Fatal("tidewater did not start:", err)
	}
	return addresses
}

func TestOrderArrives(t *testing.T) {
	brokers := startTidewater(t).Brokers
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers), kgo.AllowAutoTopicCreation(), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("hello")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if got := client.PollFetches(t.Context()).Records(); len(got) != 1 || string(got[0].Value) != "hello" {
		t.Errorf("consumed %v", got)
	}
}
