package integration

import (
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/record"
	"tidewater/test/testclient"
)

// Shows that consumers get all records of Java producers, whatever compression type and level these
// use, and that a producer with a broken compressor does not stop the consumers.
func TestConsumersGetAllRecordsOfJavaProducers(t *testing.T) {
	t.Parallel()
	all, err := os.ReadFile("../../internal/record/testdata/javaclient/batches.bin")
	if err != nil {
		t.Fatal(err)
	}
	n := start(t)
	n.topic("t", 1, map[string]string{"retention.ms": "-1"}) // the recorded timestamps are old
	want := 0
	for b, err := range record.Batches(all) {
		if err != nil {
			t.Fatal(err)
		}
		if p := n.produce("t", 0, b); p.ErrorCode != 0 {
			t.Fatalf("batch of offset %d, compressed by %s: %v", want, b.Codec(), kerr.ErrorForCode(p.ErrorCode))
		}
		want += int(b.RecordCount())
		if b.Codec() == record.None {
			continue
		}
		broken := append(record.Batch(nil), b...)
		clear(broken[record.HeaderBytes:])
		broken.SetCRC()
		testclient.WantCode(t, "a body of zeros for "+b.Codec().String(), n.produce("t", 0, broken).ErrorCode, kerr.InvalidRecord)
	}
	c, _ := testclient.Open(t, n.KafkaAddr(), kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	for got := 0; got < want; {
		fetched := c.PollFetches(t.Context())
		if err := fetched.Err(); err != nil {
			t.Fatalf("after %d of %d records: %v", got, want, err)
		}
		got += fetched.NumRecords()
	}
}
