package server

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/admin"
	"tidewater/broker/replicas/datadir"
)

// problemsOfKind are the problems that a status from this broker lists, of one kind.
func (n *node) problemsOfKind(kind admin.ProblemKind) []admin.Problem {
	return slices.DeleteFunc(n.adminCluster().Status(n.t.Context()).Problems, func(p admin.Problem) bool { return p.Kind != kind })
}

// Shows that any broker's status has the problems of all, with what to do, and that no
// problem of the bucket makes a broker unready: it still serves its clients.
func TestStatusListsProblemsOfAllBrokers(t *testing.T) {
	w := newWorld(t)
	ns := openNodes(t, threeOf(t, w.configIn))
	until(t, "the brokers are ready", func() error { return ns.all[1].Readiness() })
	until(t, "all brokers answer in time", func() error {
		got := ns.all[0].adminCluster().Status(t.Context()).Problems
		if slices.ContainsFunc(got, func(p admin.Problem) bool { return p.Kind == admin.ProblemUnanswered }) {
			return fmt.Errorf("%+v", got)
		}
		if len(got) != 0 {
			t.Errorf("a healthy cluster reports %+v", got)
		}
		return nil
	})
	w.way.all(cut)
	until(t, "every broker reports the bucket", func() error {
		var who []int32
		for _, p := range ns.all[0].problemsOfKind(admin.ProblemBucket) {
			if who = append(who, p.Broker); !strings.Contains(p.Cause, "bucket") || p.Remedy == "" {
				t.Fatalf("%+v does not say what is wrong and what to do", p)
			}
		}
		if !slices.Equal(who, []int32{1, 2, 3}) {
			return fmt.Errorf("brokers %v do", who)
		}
		return nil
	})
	if n := ns.all[1].values("problems")["bucket"]; n != 1 {
		t.Errorf("the metric counts %v problems", n)
	}
	if err := ns.all[1].Readiness(); err != nil {
		t.Errorf("without its bucket the broker is not ready: %v", err)
	}
	w.way.set(nil)
	until(t, "the problem ends", func() error {
		if left := ns.all[0].problemsOfKind(admin.ProblemBucket); len(left) > 0 {
			return fmt.Errorf("%+v", left)
		}
		return nil
	})
}

// The status names a damaged segment that has no other copy, until the operator follows the remedy.
func TestSegmentThatCannotBeRepairedIsAProblem(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, nil)
	for _, value := range []string{"to be damaged", "sound"} {
		until(t, "produce", func() error {
			return unless(n.produce("t", 0, batchOf(t, nil, []byte(value))).ErrorCode == 0, "not yet")
		})
		until(t, "seal", n.seal)
	}
	n.close()
	names, _ := filepath.Glob(filepath.Join(n.cfg.DataDir, datadir.PartitionsDir, "t-*", "*.segment"))
	b, err := os.ReadFile(names[0])
	if err := errors.Join(err, os.WriteFile(names[0], bytes.Replace(b, []byte("to be"), []byte("is so"), 1), 0o600)); err != nil {
		t.Fatal(err)
	}
	n = openNode(t, n.cfg)
	until(t, "the status has the problem", func() error {
		got := n.problemsOfKind(admin.ProblemDisk) // the scrub finds the damage
		return unless(len(got) == 1 && strings.Contains(got[0].Cause, "t-0") && strings.Contains(got[0].Remedy, "before offset 1 "), fmt.Sprint(got))
	})
	to := kadm.Offsets{}
	to.Add(kadm.Offset{Topic: "t", At: 1, LeaderEpoch: -1})
	if _, err := n.admin.DeleteRecords(t.Context(), to); err != nil {
		t.Fatal(err)
	}
	until(t, "the problem ends", func() error { return unless(len(n.problemsOfKind(admin.ProblemDisk)) == 0, "not yet") })
}
