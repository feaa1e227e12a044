package replay

import (
	"math"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

func TestSequenceOfAReplayWraps(t *testing.T) {
	client, err := kgo.NewClient(kgo.DisableIdempotentWrite()) // it asks no broker for a producer id
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	r := Replay{cfg: Config{Client: client}, sequences: map[topicPartition]int32{{"t", 0}: math.MaxInt32 - 2}}
	f, one := &savedFile{path: filepath.Join(t.TempDir(), "saved")}, pendingRecord{SavedRecord: &offline.SavedRecord{Topic: "t"}}
	for _, want := range []int32{math.MaxInt32 - 2, math.MaxInt32, 1} {
		if err := r.stage(t.Context(), f, []pendingRecord{one, one}); err != nil {
			t.Fatal(err)
		}
		if got := record.Batch(f.progress.Sent.Batch).BaseSequence(); got != want {
			t.Errorf("the batch has sequence %d, want %d", got, want)
		}
	}
}
