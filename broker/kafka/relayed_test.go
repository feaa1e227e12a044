package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestEachClientInsideTheBrokerCanLimitItsBatches(t *testing.T) {
	var m kmsg.FetchRequest
	m.UnknownTags.Set(BatchLimitTag, []byte{0, 0, 0, 100})
	for via, want := range map[*Listener]int{relayed: 100, nil: 0} {
		var r request
		r.via, r.clientID = via, "transform-t"
		if got := r.batchLimit(&m); got != want {
			t.Errorf("the limit is %d, want %d", got, want)
		}
	}
}
