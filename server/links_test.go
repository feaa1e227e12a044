package server

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/admin"
	"tidewater/link/api"
	"tidewater/test/testclient"
)

// tryLink sends a call about the link "old" to this very broker.
func (n *node) tryLink(r api.Request, opts ...kgo.Opt) (*api.Response, error) {
	k, _ := openClient(n.t, n.KafkaAddr(), append(opts, kgo.RequestTimeoutOverhead(patience))...)
	defer k.Close()
	r.Name = "old"
	return api.Call(n.t.Context(), k.SeedBrokers()[0], r)
}

func (n *node) mustLink(r api.Request, opts ...kgo.Opt) *api.Response {
	n.t.Helper()
	resp, err := n.tryLink(r, opts...)
	if err != nil {
		n.t.Fatalf("link %s: %v", r.Verb, err)
	}
	return resp
}

// linkSource returns a cluster with ten records in the topic "t", and the call that links to it.
func linkSource(t *testing.T) (*node, api.Request) {
	source := openNode(t, testConfig(t.TempDir()))
	source.topic("t", 1, map[string]string{"retention.ms": "-1"})
	source.fill("t", 0, 0, 10)
	return source, api.Request{Verb: api.Create, Spec: &api.Spec{Source: []string{source.KafkaAddr()}}}
}

func (n *node) untilMirrored(topic string, partition int32, count int) {
	n.t.Helper()
	until(n.t, "the mirror has the records", func() error {
		if t := n.controller.View().TopicByName(topic); t == nil || len(t.Partitions) <= int(partition) {
			return errors.New("no such partition")
		}
		return n.holds(topic, partition, count)
	})
}

// untilLinkShows waits until describe has a line "TOPIC STATE LAG CAUSE" that begins with want.
func (n *node) untilLinkShows(want string) {
	n.t.Helper()
	until(n.t, want, func() error {
		resp, err := n.tryLink(api.Request{Verb: api.Describe})
		if err != nil {
			return err
		}
		return unless(slices.ContainsFunc(resp.Links[0].Topics, func(t api.Topic) bool {
			return strings.HasPrefix(fmt.Sprintf("%s %s %d %s", t.Name, t.State, t.Lag, t.Cause), want)
		}), fmt.Sprintf("%+v", resp.Links[0]))
	})
}

func TestLinkFollowsTopicsPartitionsAndProperties(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	n := openNode(t, testConfig(t.TempDir()))
	source.topic("taken", 1, nil)
	n.topic("taken", 1, nil)
	wantRefusal(t, second(source.tryLink(create)), "this cluster itself")
	wantRefusal(t, second(n.tryLink(api.Request{Verb: api.Create, Spec: &api.Spec{Source: create.Spec.Source, Table: true}})), "no bucket")

	plan := n.mustLink(api.Request{Verb: api.Create, Spec: create.Spec, DryRun: true}).Links[0].Topics
	if len(plan) != 2 || plan[0].State != api.New || plan[0].Bytes < 0 || plan[1].State != api.Skipped || n.controller.View().Link("old") != nil {
		t.Fatalf("the dry run plans %+v, and leaves the link %+v", plan, n.controller.View().Link("old"))
	}
	n.mustLink(create)
	n.untilMirrored("t", 0, 10)
	n.untilLinkShows("taken skipped -1 this cluster has another topic")
	n.fill("taken", 0, 0, 1)

	n.setProps("t", map[string]string{"max.message.bytes": "5000"})
	source.setProps("t", map[string]string{"max.message.bytes": "6000", "delete.retention.ms": "7000000"})
	source.topic("later", 1, nil)
	if _, err := source.controller.CreatePartitions(t.Context(), source.idOf("t").Topic, 2, nil, false); err != nil {
		t.Fatal(err)
	}
	n.untilLinkShows("later mirroring 0")
	until(t, "partitions and properties follow", func() error {
		got := n.controller.View().TopicByName("t")
		return unless(len(got.Partitions) == 2 && got.Configs["delete.retention.ms"] == "7000000" && got.Configs["max.message.bytes"] == "5000" &&
			got.Configs["retention.ms"] == "-1", fmt.Sprintf("%+v", got))
	})
}

func TestLinkKeepsATopicThatTheSourceHasRecreated(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	n := openNode(t, testConfig(t.TempDir()))
	n.mustLink(create)
	n.untilMirrored("t", 0, 10)
	source.delete("t")
	source.topic("t", 1, nil)
	source.client, source.admin = openClient(t, source.KafkaAddr()) // the old one has the old topic id
	source.fill("t", 0, 0, 20)
	n.untilLinkShows("t stopped")
	n.mustHold("t", 0, 10)
	if len(n.problemsOfKind(admin.ProblemLink)) == 0 {
		t.Error("the cluster's status does not name the stopped topic")
	}

	n.delete("t")
	n.untilLinkShows("t skipped -1 its mirror was deleted")
	n.mustLink(api.Request{Verb: api.Resume, Topics: []string{"t"}})
	n.untilMirrored("t", 0, 20)
}

func TestLinkIsManagedThroughEachOfThreeBrokers(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	ns := openNodes(t, threeOf(t, testConfig))
	ns.all[0].mustLink(create)
	ns.all[0].untilMirrored("t", 0, 10)
	for i, n := range ns.all {
		n.mustLink(api.Request{Verb: api.Pause, Topics: []string{"t"}})
		source.fill("t", 0, 10+i, 11+i)
		n.untilLinkShows("t paused 1 ")
		l := n.mustLink(api.Request{Verb: api.List}).Links[0]
		l.Spec.BytesPerSecond += 1 << 30
		alter := api.Request{Verb: api.Alter, Spec: &l.Spec, Revision: l.Revision}
		n.mustLink(alter)
		wantRefusal(t, second(n.tryLink(alter)), "changed meanwhile")
		n.mustLink(api.Request{Verb: api.Resume})
		n.untilMirrored("t", 0, 11+i)
	}
	ns.all[1].mustLink(api.Request{Verb: api.Delete})
	ns.all[2].fill("t", 0, 13, 15)
}

func TestLinkIsPausedInASuccessor(t *testing.T) {
	for name, succeed := range map[string]func(w *world, n *node) *node{
		"restore": func(w *world, n *node) *node {
			n.close()
			next, _ := w.restoreWith(func(*Config) {})
			return next
		},
		"promote": func(w *world, _ *node) *node {
			replica := openNode(w.t, w.replicaConfig())
			replica.untilMirrored("t", 0, 10)
			wantRefusal(w.t, second(replica.tryLink(api.Request{Verb: api.List})), "runs no links")
			next, _ := replica.promote(patient())
			return next
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			source, create := linkSource(t)
			n := openNode(t, w.config())
			n.mustLink(create)
			n.untilMirrored("t", 0, 10)
			n.untilInBucket()

			next := succeed(w, n)
			source.fill("t", 0, 10, 20)
			next.untilLinkShows("t paused")
			next.mustHold("t", 0, 10)
			if next.produce("t", 0, batchOf(t, nil, nil)).ErrorCode == 0 || len(next.problemsOfKind(admin.ProblemLink)) != 1 {
				t.Error("the paused mirror accepts a record, or the cluster's status does not name its link")
			}
			next.mustLink(api.Request{Verb: api.Resume})
			next.untilMirrored("t", 0, 20)
		})
	}
}

func TestLinkNeedsRightsOnTheClusterAndIsAudited(t *testing.T) {
	cfg := newSecretWorld(t).config("")
	cfg.Bucket = ""
	_, create := linkSource(t)
	n, root := openNode(t, cfg), loginAs("admin", "admin's")
	n.client, n.admin = openClient(t, n.KafkaAddr(), root...)
	password := kadm.UpsertSCRAM{User: "ada", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "pw"}
	if _, err := n.admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{password}); err != nil {
		t.Fatal(err)
	}
	for right, r := range map[string]api.Request{"ALTER": create, "DESCRIBE": {Verb: api.List}} {
		wantRefusal(t, second(n.tryLink(r, loginAs("ada", "pw")...)), right+" on the cluster, which User:ada lacks")
	}
	// awaitEvents fails for an event with this password.
	leaky := api.Request{Verb: api.Create, Spec: &api.Spec{Source: create.Spec.Source, Registry: "http://ada:SECRET@127.0.0.1"}}
	wantRefusal(t, second(n.tryLink(leaky, root...)), "link-keys-file")
	n.mustLink(create, root...)
	b := newBrowser(n)
	b.LogIn("ada", "pw")
	for _, page := range []string{"/links", "/link?name=old"} {
		b.Want(page, "", http.StatusForbidden, "User:ada lacks")
	}
	testclient.AwaitEvents(t, n.client, "User:ada kafka link.create link old denied", "User:admin kafka link.create link old success")
}
