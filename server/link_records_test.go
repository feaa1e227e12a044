package server

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/internal/topicconfig"
	"tidewater/transform/api"
)

// Only the source decides where a mirror topic begins and ends.
func TestMirrorTopicFollowsOnlyItsSource(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	n := openNode(t, testConfig(t.TempDir()))
	trim := func(at *node, before int64) error {
		answers, err := at.admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: before}}})
		return errors.Join(err, answers.Error())
	}
	for i, start := range []int64{3, 6} {
		if err := trim(source, start); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			n.mustLink(create)
			n.untilLinkShows("t mirroring 0")
		}
		until(t, "the log start follows", func() error {
			replica, err := n.partitions.Get(n.idOf("t"))
			if err != nil {
				return err
			}
			o, _ := replica.Offsets()
			return unless(int64(o.LogStart) == start && o.HighWatermark == 10, fmt.Sprintf("%+v", o))
		})
	}
	for _, err := range []error{trim(n, 7), n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr()} {
		if !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("a local change gets %v", err)
		}
	}
	wantRefusal(t, second(n.controller.CreatePartitions(t.Context(), n.idOf("t").Topic, 2, nil, false)), "mirror topic")
	wantRefusal(t, n.controller.SetTopicClosed(t.Context(), n.idOf("t").Topic, true), "mirror topic")
	policy := []cluster.ConfigOp{{Name: topicconfig.PolicyRules, Value: "positive: value.n > 0"}}
	wantRefusal(t, n.topics.AlterTopicConfigs(t.Context(), n.idOf("t").Topic, policy, false), "mirror topic")
	n.topic("in", 1, nil)
	for _, d := range []api.Deployment{{Input: "in", Outputs: []string{"t"}}, {Input: "in", Outputs: []string{"out"}, DeadLetter: "t"}} {
		wantRefusal(t, transformsAt(t, n, "x").tryDeploy(upperScript, "", d), "mirror topic")
	}
}
