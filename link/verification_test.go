package link

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/link/api"
	"tidewater/link/move"
)

// oneLog is a side with one partition of the topic t.
type oneLog struct {
	move.Source
	log move.Log
}

func (o oneLog) Topics([]string) (map[string]move.Topic, error) {
	return map[string]move.Topic{"t": {Logs: []move.Log{o.log}}}, nil
}

func (oneLog) Properties([]string) (map[string]move.Properties, error) { return nil, nil }

func (oneLog) Fetch(move.Partition, int64) (*kmsg.FetchResponseTopicPartition, error) {
	return &kmsg.FetchResponseTopicPartition{RecordBatches: make([]byte, 500)}, nil
}

func TestVerifySaysWhatItHasNotCompared(t *testing.T) {
	env := move.Env{Source: oneLog{log: move.Log{Start: 2, Stable: 10, End: 10}}, Local: oneLog{log: move.Log{Start: 7, Stable: 7, End: 7}}, Now: time.Now}
	for _, state := range []cluster.MirrorState{cluster.Mirroring, cluster.MirrorStopped} {
		got, err := verifyTopic(env, &cluster.Mirror{Name: "t", State: state})
		if got != (api.Verified{Lag: 3, Deleted: 5}) || (err != nil) != (state == cluster.MirrorStopped) {
			t.Errorf("%s: got %+v and %v", state, got, err)
		}
	}
}

func TestVerifyKeepsToTheRate(t *testing.T) {
	var slept time.Duration
	paced := pacedSource{oneLog{}, 1000, func(d time.Duration) error { slept += d; return nil }}
	if _, err := paced.Fetch(move.Partition{}, 0); err != nil || slept != time.Second/2 {
		t.Errorf("500 bytes at 1,000 per second take %v: %v", slept, err)
	}
}
