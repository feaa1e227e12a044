package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/test/testclient"
	"tidewater/transform/api"
)

const (
	upperScript = `function transform(r) { return {key: r.key, value: r.value.toUpperCase()} }`
	// pickyScript fails on some values, and makes output for others that its topic refuses.
	pickyScript = `function transform(r) {
		if (r.value.startsWith("throw")) throw new Error("cannot take " + r.value)
		if (r.value == "drop") return
		return {key: r.value == "keyless" ? null : "k", value: r.value == "huge" ? Array.from({length: 500}, Math.random).join() : r.value}
	}`
)

// transforms makes the calls of `tidewater transform` for one transform, as the user of a client.
type transforms struct {
	t    *testing.T
	k    *kgo.Client
	name string
}

func transformsAt(t *testing.T, n *node, name string, opts ...kgo.Opt) transforms {
	k, _ := openClient(t, n.KafkaAddr(), append(opts, kgo.RequestTimeoutOverhead(patience))...)
	return transforms{t, k, name}
}

func (x transforms) try(verb api.Verb, from string) (*api.Response, error) {
	return api.Call(x.t.Context(), x.k, api.Request{Verb: verb, Name: x.name, From: from})
}

func (x transforms) do(verb api.Verb, from string) *api.Response {
	x.t.Helper()
	resp, err := x.try(verb, from)
	if err != nil {
		x.t.Fatalf("%s %s: %v", verb, x.name, err)
	}
	return resp
}

// tryDeploy deploys a script. Its topics are "in" and "out", unless d names others.
func (x transforms) tryDeploy(script, from string, d api.Deployment) (err error) {
	if d.Code, err = api.Pack([]byte(script)); err != nil {
		return err
	}
	if d.Input == "" {
		d.Input, d.Outputs = "in", []string{"out"}
	}
	_, err = api.Call(x.t.Context(), x.k, api.Request{Verb: api.Deploy, Name: x.name, From: from, Deployment: &d})
	return err
}

// tryTest tests a script on the topic "in".
func (x transforms) tryTest(script string) error {
	code, _ := api.Pack([]byte(script))
	d := &api.Deployment{Code: code, Input: "in", Outputs: []string{"out"}}
	return second(api.Call(x.t.Context(), x.k, api.Request{Verb: api.Test, Count: 1, Deployment: d}))
}

func (x transforms) deploy(script, from string, d api.Deployment) {
	x.t.Helper()
	if err := x.tryDeploy(script, from, d); err != nil {
		x.t.Fatalf("deploy %s: %v", x.name, err)
	}
}

func (x transforms) until(what string, ok func(api.Transform) bool) (found api.Transform) {
	x.t.Helper()
	until(x.t, what, func() error {
		resp, err := x.try(api.Describe, "")
		if err != nil {
			return err
		}
		found = resp.Transforms[0]
		return unless(ok(found), fmt.Sprintf("%+v", found))
	})
	return found
}

func (x transforms) untilDone() {
	x.t.Helper()
	x.until("the transform has read its input", func(t api.Transform) bool {
		return len(t.Positions) > 0 && !slices.ContainsFunc(t.Positions, func(p api.Position) bool { return p.Next < 0 || p.Next != p.End })
	})
}

func (x transforms) untilStopped(cause string) api.Transform {
	x.t.Helper()
	return x.until("the transform stops: "+cause, func(t api.Transform) bool { return t.State == api.Stopped && strings.Contains(t.Cause, cause) })
}

// sendTo produces values to a partition, in one batch if it can.
func sendTo(t *testing.T, k *kgo.Client, topic string, partition int32, values ...string) {
	t.Helper()
	var records []*kgo.Record
	for _, v := range values {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: []byte(v)})
	}
	if err := k.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// committedRecords returns the committed records of a partition, when no transaction is open in it.
func committedRecords(t *testing.T, n *node, topic string, partition int32, opts ...kgo.Opt) (records []*kgo.Record) {
	t.Helper()
	k, adm := openClient(t, n.KafkaAddr(), append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))...)
	defer k.Close()
	var end int64
	until(t, "the end of "+topic, func() error {
		ends, err := adm.ListEndOffsets(t.Context(), topic)
		end = ends[topic][partition].Offset
		return errors.Join(err, ends.Error())
	})
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	for next := int64(0); next < end; {
		fetches := k.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("read %s at offset %d of %d: %v", topic, next, end, err)
		}
		for r := range fetches.RecordsAll() {
			if next = r.Offset + 1; !r.Attrs.IsControl() {
				records = append(records, r)
			}
		}
	}
	return records
}

// wantOutput fails unless the committed values of a partition are the words of a text.
func wantOutput(t *testing.T, n *node, topic string, partition int32, want string, opts ...kgo.Opt) {
	t.Helper()
	var got []string
	for _, r := range committedRecords(t, n, topic, partition, opts...) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, strings.Fields(want)) {
		t.Fatalf("%s-%d has %q, want %q", topic, partition, got, want)
	}
}

// A transform starts at the end, skips aborted input, and continues through a new version, a pause,
// new partitions and a restart. Only a resume with --from moves it.
func TestTransformReadsEachRecordOnce(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("in", 1, tiered())
	sendTo(t, n.client, "in", 0, "old")
	x := transformsAt(t, n, "upper")
	x.deploy(upperScript, "", api.Deployment{})
	sendTo(t, n.client, "in", 0, "a", "b")
	endTransaction(t, n.beginWith("aborts", "in", "aborted"), kgo.TryAbort)
	endTransaction(t, n.beginWith("commits", "in", "c"), kgo.TryCommit)
	n.untilEnds("in", 7)
	x.untilDone()

	x.deploy(`function transform(r) { console.log("saw", r.offset); return {value: r.value + env.MARK} }`, "earliest",
		api.Deployment{Env: map[string]string{"MARK": "2"}})
	sendTo(t, n.client, "in", 0, "d")
	x.untilDone()
	if lines := x.do(api.Logs, "").Lines; len(lines) == 0 || lines[0].Text != "saw 7" {
		t.Errorf("the log has %+v", lines)
	}
	x.do(api.Pause, "")
	sendTo(t, n.client, "in", 0, "e")
	if _, err := n.admin.UpdatePartitions(t.Context(), 2, "in"); err != nil {
		t.Fatal(err)
	}
	cfg := n.cfg
	n.close()
	n = openNode(t, cfg)
	sendTo(t, n.client, "in", 1, "new")
	wantOutput(t, n, "out", 0, "A B C d2")

	x = transformsAt(t, n, "upper")
	x.do(api.Resume, "")
	x.untilDone()
	x.do(api.Resume, "0:7")
	x.untilDone()
	var got []string
	for _, r := range committedRecords(t, n, "out", 0) {
		got = append(got, string(r.Value))
	}
	// Both partitions write to the one of the output, in any order.
	if at := slices.Index(got, "new2"); at < 0 || strings.Join(slices.Delete(got, at, at+1), " ") != "A B C d2 e2 d2 e2" {
		t.Errorf("the output has %q", got)
	}

	x.do(api.Delete, "")
	until(t, "no group is left", func() error {
		groups, err := n.admin.ListGroups(t.Context())
		return errors.Join(err, unless(len(groups) == 0, fmt.Sprint(groups)))
	})
}

// A record on which the code fails, or whose output is refused, stops a transform at that record.
// With a dead-letter topic it goes there, and no other record is lost or doubled.
func TestTransformMeetsBadRecords(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("in", 1, map[string]string{"tidewater.trusted.producers": "true"})
	n.topic("out", 1, map[string]string{"cleanup.policy": "compact", "max.message.bytes": "2000"})
	n.topic("bad", 1, map[string]string{"max.message.bytes": "2000"})
	sendTo(t, n.client, "in", 0, "a", "throw-SECRET", "b", "drop", "keyless", "c", "huge", "throw2", "d")
	x := transformsAt(t, n, "picky")
	x.deploy(pickyScript, "earliest", api.Deployment{})
	stopped := x.untilStopped("offset 1 of in-0")
	problems := fmt.Sprint(n.problemsOfKind(admin.ProblemTransform))
	if !strings.Contains(stopped.Detail, "SECRET") || !strings.Contains(problems, "resume picky --from 0:2") ||
		strings.Contains(problems+n.logged.String(), "SECRET") {
		t.Errorf("the detail is %q, and the problems are %s", stopped.Detail, problems)
	}
	wantOutput(t, n, "out", 0, "a")
	x.do(api.Resume, "0:2")
	x.untilStopped("offset 4 of in-0, because topic out refuses its output")
	wantOutput(t, n, "out", 0, "a b")

	// No consumer can read these two batches.
	garbage := batchOf(t, nil, []byte("garbage"))
	garbage[record.HeaderBytes] = 0x7f
	garbage.SetCRC()
	var twice record.Builder
	twice.Add(1, nil, []byte("x"))
	twice.Add(1, nil, []byte("y"))
	same, _ := twice.Build(0)
	same[len(same)-5] = 0 // the offset delta of the second record
	same.SetCRC()
	want := []string{"keyless", "huge", "throw2", "", ""}
	for _, b := range []record.Batch{garbage, same} {
		if code := n.produce("in", 0, b).ErrorCode; code != 0 {
			t.Fatalf("a trusted producer gets error %d", code)
		}
	}
	sendTo(t, n.client, "in", 0, "e")
	x.deploy(pickyScript, "", api.Deployment{DeadLetter: "bad"})
	x.untilDone()
	wantOutput(t, n, "out", 0, "a b c d e")
	letters := committedRecords(t, n, "bad", 0)
	if !slices.EqualFunc(letters, want, func(r *kgo.Record, v string) bool { return v == "" || string(r.Value) == v }) ||
		!strings.Contains(fmt.Sprintf("%s", letters[1].Headers), "{tidewater.transform.offset 6} {tidewater.transform.reason topic out refuses") {
		t.Errorf("%d dead letters, want %q; the second has %s", len(letters), want, letters[1].Headers)
	}

	// A large record passes if it fits when compressed.
	sendTo(t, n.client, "in", 0, strings.Repeat("-", 5000), "throw"+strings.Repeat("-", 5000))
	x.untilDone()
	random := "throw"
	for range 200 {
		random += rand.Text()
	}
	sendTo(t, n.client, "in", 0, random)
	x.untilStopped("the dead-letter topic bad refuses it")
}

// A transform stops instead of skipping input or writing to another topic of the same name.
func TestTransformStopsWhenItsTopicsChange(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("in", 1, nil)
	x := transformsAt(t, n, "upper")
	x.deploy(upperScript, "", api.Deployment{})
	x.do(api.Pause, "")
	sendTo(t, n.client, "in", 0, "a", "b", "c")
	if _, err := n.admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: "in", At: 2}}.Offsets()); err != nil {
		t.Fatal(err)
	}
	x.do(api.Resume, "")
	x.untilStopped("offsets 0 to 1 of in-0 were deleted")
	_, err := x.try(api.Resume, "0:1")
	wantRefusal(t, err, "want 2 to 3")
	x.do(api.Resume, "0:2")
	x.untilDone()
	wantOutput(t, n, "out", 0, "C")

	x.do(api.Pause, "")
	if err := n.coordinators.ForgetOffsets(t.Context(), []string{"in"}); err != nil {
		t.Fatal(err)
	}
	x.until("the position is gone", func(t api.Transform) bool { return t.Positions[0].Next < 0 })
	x.do(api.Resume, "")
	x.untilStopped("position in in-0 is missing")
	x.do(api.Resume, "latest")

	for _, topic := range []string{"out", "in"} {
		if _, err := n.admin.DeleteTopic(t.Context(), topic); err != nil {
			t.Fatal(err)
		}
		n.topic(topic, 1, nil)
		x.untilStopped(topic + " was deleted, replaced or unmounted")
		_, err = x.try(api.Resume, "")
		wantRefusal(t, err, "deploy the transform again")
		err = x.tryDeploy(upperScript, "", api.Deployment{})
	}
	wantRefusal(t, err, "say with --from")
}

// A deploy refuses what cannot work, and leaves nothing behind.
func TestTransformDeployChecksFirst(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("in", 1, tiered())
	n.topic("local", 1, nil)
	transformsAt(t, n, "first").deploy(upperScript, "", api.Deployment{})
	x := transformsAt(t, n, "second")
	for words, d := range map[string]api.Deployment{
		"would reach the input out again": {Input: "out", Outputs: []string{"new", "in"}},
		"named twice":                     {Input: "in", Outputs: []string{"new"}, DeadLetter: "new"},
		"--allow-untiered":                {Input: "in", Outputs: []string{"new", "local"}},
		"belongs to the brokers":          {Input: "in", Outputs: []string{cluster.TransformCodeTopic}},
		"unknown topic":                   {Input: "missing", Outputs: []string{"new"}},
		"MiB":                             {Input: "in", Outputs: []string{"new"}, MemoryBytes: 1},
		"at most 16384":                   {Input: "in", Outputs: []string{"new"}, Env: map[string]string{"A": strings.Repeat("a", 20_000)}},
	} {
		wantRefusal(t, x.tryDeploy(upperScript, "", d), words)
	}
	wantRefusal(t, x.tryDeploy("function (", "", api.Deployment{Input: "in", Outputs: []string{"new"}}), "does not start")
	wantRefusal(t, x.tryDeploy(upperScript, "99", api.Deployment{Input: "in", Outputs: []string{"new"}}), "offset 99 is not in in-0")
	altered, _ := n.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("1")}}, cluster.TransformCodeTopic)
	if len(altered) != 1 || !errors.Is(altered[0].Err, kerr.PolicyViolation) {
		t.Errorf("a short retention of code gets %+v", altered)
	}
	if all := x.do(api.List, "").Transforms; len(all) != 1 || n.controller.View().TopicByName("new") != nil {
		t.Errorf("the transforms are %+v", all)
	}
}

// Deploying is a right of its own. A transform has its user's rights, and stops when these end. No
// client can move its position or fence it, not even a super user.
func TestTransformHasTheRightsOfItsUser(t *testing.T) {
	w, ctx := newSecretWorld(t), t.Context()
	cfg := w.config("")
	cfg.Bucket = ""
	n, root := openNode(t, cfg), loginAs("admin", "admin's")
	n.client, n.admin = openClient(t, n.KafkaAddr(), root...)
	n.topic("in", 1, nil)
	n.topic("out", 1, nil)
	for _, user := range []string{"ada", "bob", "cy"} {
		password := kadm.UpsertSCRAM{User: user, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "pw"}
		if _, err := n.admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{password}); err != nil {
			t.Fatal(err)
		}
	}
	allow := func(user string, kind kmsg.ACLResourceType, name string, o kmsg.ACLOperation) {
		req := kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{ResourceType: kind, ResourceName: name, Principal: "User:" + user,
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral, Host: "*", Operation: o, PermissionType: kmsg.ACLPermissionTypeAllow}}}
		if resp, err := req.RequestWith(ctx, n.client); err != nil || resp.Results[0].ErrorCode != 0 {
			t.Fatal(resp, err)
		}
	}
	ada, bob, boss := transformsAt(t, n, "x", loginAs("ada", "pw")...), transformsAt(t, n, "x", loginAs("bob", "pw")...), transformsAt(t, n, "x", root...)
	allow("ada", kmsg.ACLResourceTypeTransactionalId, "*", kmsg.ACLOperationAll)
	allow("ada", kmsg.ACLResourceTypeTopic, "in", kmsg.ACLOperationRead)
	wantRefusal(t, ada.tryDeploy(upperScript, "", api.Deployment{}), "tidewater acl allow User:ada --transform x")
	wantRefusal(t, ada.tryTest(upperScript), "may not run code")
	allow("ada", kmsg.ACLResourceTypeUser, "Transform:x", kmsg.ACLOperationAll)
	wantRefusal(t, ada.tryTest(`throw "SECRET"`), "SECRET")
	wantRefusal(t, bob.tryTest(upperScript), "may not run code")
	testclient.AwaitEvents(t, n.client, "User:ada kafka transform.test transform denied", "User:ada kafka transform.test transform success")
	wantRefusal(t, ada.tryDeploy(upperScript, "", api.Deployment{}), "right to write topic out")
	allow("ada", kmsg.ACLResourceTypeTopic, "out", kmsg.ACLOperationWrite)
	wantRefusal(t, ada.tryDeploy(upperScript, "", api.Deployment{User: "admin"}), "only an administrator")
	// awaitEvents fails for an event with this word.
	wantRefusal(t, ada.tryDeploy(`throw env.KEY`, "", api.Deployment{Env: map[string]string{"KEY": "SECRET"}}), "SECRET")
	const registers = `function transform(r) { const references = r.offset ? [] : [{name: "n", subject: "hidden-value", version: 1}]
		return {value: String(registry.create("in-value", {schema: '"string"', references}).id)} }`
	ada.deploy(registers, "", api.Deployment{})
	sendTo(t, n.client, "in", 0, "a", "b")
	if stopped := ada.untilStopped("the code fails"); !strings.Contains(stopped.Detail, "User:ada lacks a right on the topic _schemas") {
		t.Errorf("the detail is %q", stopped.Detail)
	}

	// A reader of the input sees the transform only if it may also know the output.
	cy := transformsAt(t, n, "x", loginAs("cy", "pw")...)
	allow("cy", kmsg.ACLResourceTypeTopic, "in", kmsg.ACLOperationRead)
	if seen := cy.do(api.List, "").Transforms; len(seen) > 0 {
		t.Errorf("without a right on the output, cy sees %+v", seen)
	}
	allow("cy", kmsg.ACLResourceTypeTopic, "out", kmsg.ACLOperationDescribe)
	cy.do(api.Logs, "")

	// Bob sees nothing. With the right to control it, he still sees nothing that may quote a
	// record.
	_, err := bob.try(api.Describe, "")
	wantRefusal(t, err, "there is no transform x")
	allow("bob", kmsg.ACLResourceTypeUser, "Transform:x", kmsg.ACLOperationAll)
	_, err = bob.try(api.Logs, "")
	wantRefusal(t, err, "right to read topic in")
	if seen := bob.do(api.Describe, "").Transforms[0]; seen.Detail+seen.Script != "" {
		t.Errorf("bob sees %+v", seen)
	}
	_, err = bob.try(api.Resume, "earliest")
	wantRefusal(t, err, "needs the rights to read its input")
	// The subjects of the input belong to its writers.
	allow("ada", kmsg.ACLResourceTypeTopic, "_schemas", kmsg.ACLOperationRead)
	allow("ada", kmsg.ACLResourceTypeTopic, "_schemas", kmsg.ACLOperationWrite)
	ada.do(api.Resume, "")
	if stopped := ada.untilStopped("the code fails"); !strings.Contains(stopped.Detail, "which owns this subject") {
		t.Errorf("the detail is %q", stopped.Detail)
	}
	allow("ada", kmsg.ACLResourceTypeTopic, "in", kmsg.ACLOperationWrite)
	bob.do(api.Resume, "")
	// A reference would keep the owner of a subject from deleting it.
	if stopped := ada.untilStopped("the code fails"); !strings.Contains(stopped.Detail, "Describe on the topic hidden") {
		t.Errorf("the detail is %q", stopped.Detail)
	}
	ada.do(api.Resume, "0:1")
	ada.untilDone()
	wantOutput(t, n, "out", 0, "1", root...)

	group := n.controller.View().Transform("x").Group()
	committed, _ := n.admin.CommitOffsets(ctx, group, kadm.OffsetsList{{Topic: "in"}}.Offsets())
	deleted, _ := n.admin.DeleteGroup(ctx, group)
	fencer, _ := openClient(t, n.KafkaAddr(), append(root, kgo.TransactionalID(group+".0"))...)
	_, _, fenced := fencer.ProducerID(ctx)
	if !errors.Is(committed.Error(), kerr.GroupAuthorizationFailed) || !errors.Is(deleted.Err, kerr.GroupAuthorizationFailed) ||
		!errors.Is(fenced, kerr.TransactionalIDAuthorizationFailed) {
		t.Errorf("a super user gets %v, %v, %v", committed.Error(), deleted.Err, fenced)
	}
	wantCode(t, "produce code", n.produce(cluster.TransformCodeTopic, 0, batchOf(t, nil, nil)).ErrorCode, kerr.InvalidTopicException)

	onOut := kadm.NewACLs().Topics("out").ResourcePatternType(kadm.ACLPatternLiteral).Allow().AllowHosts().Operations()
	if _, err := n.admin.DeleteACLs(ctx, onOut); err != nil {
		t.Fatal(err)
	}
	boss.untilStopped("User:ada lacks the right to write topic out")
	allow("ada", kmsg.ACLResourceTypeTopic, "out", kmsg.ACLOperationWrite)
	boss.do(api.Resume, "")
	filter := kmsg.DeleteACLsRequestFilter{ResourceType: kmsg.ACLResourceTypeUser, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}
	if _, err := (&kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{filter}}).RequestWith(ctx, n.client); err != nil {
		t.Fatal(err)
	}
	boss.untilStopped("User:ada has lost the right to deploy it")
	boss.deploy(upperScript, "", api.Deployment{User: "ada"})
	if _, err := n.admin.AlterUserSCRAMs(ctx, []kadm.DeleteSCRAM{{User: "ada", Mechanism: kadm.ScramSha512}}, nil); err != nil {
		t.Fatal(err)
	}
	boss.untilStopped("User:ada was deleted")
	testclient.AwaitEvents(t, n.client, "User:ada kafka transform.deploy transform x success", "User:bob kafka transform.resume transform x success",
		"User:ada transform subject.register-schema subject in-value success", "User:admin kafka transform.deploy transform x success")
}

// More transforms than fit into their pool take turns, and one that fails on everything stops
// only itself.
func TestTransformsTakeTurns(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.poolSizes = memory.Sizes{memory.Transforms: 200 << 20} // one process
	n := openNode(t, cfg)
	n.topic("in", 1, nil)
	wantRefusal(t, transformsAt(t, n, "large").tryDeploy(upperScript, "", api.Deployment{MemoryBytes: 512 << 20}), "transforms have 200 MiB")
	recurses := transformsAt(t, n, "recurses")
	recurses.deploy(`function transform(r) { return transform(r) }`, "", api.Deployment{})
	names := []string{"x", "y", "z"}
	for _, name := range names {
		transformsAt(t, n, name).deploy(upperScript, "", api.Deployment{Input: "in", Outputs: []string{name}})
	}
	for _, v := range []string{"a", "b"} {
		sendTo(t, n.client, "in", 0, v)
		for _, name := range names {
			transformsAt(t, n, name).untilDone()
		}
	}
	recurses.untilStopped("the code fails")
	for _, name := range names {
		wantOutput(t, n, name, 0, "A B")
	}
}

// numbered sends the numbers from first to end, exclusive, to a partition of "in". It returns all
// that the partition then has.
func numbered(t *testing.T, k *kgo.Client, partition int32, first, end int) string {
	t.Helper()
	var all []string
	for i := range end {
		all = append(all, fmt.Sprint(i))
	}
	sendTo(t, k, "in", partition, all[first:]...)
	return strings.Join(all, " ")
}

// Each input is in the output once, while the brokers restart one after the other.
func TestTransformFollowsItsLeaders(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	ns.topic(0, "in", 3, nil)
	transformsAt(t, ns.all[1], "upper").deploy(upperScript, "earliest", api.Deployment{})
	k, want := ns.client(kgo.RecordPartitioner(kgo.ManualPartitioner())), ""
	for i := range ns.all {
		for p := range int32(3) {
			numbered(t, k, p, 200*i, 200*i+100)
		}
		ns.again(i, func() {
			for p := range int32(3) {
				want = numbered(t, k, p, 200*i+100, 200*i+200)
			}
		})
		ns.ready(i)
	}
	transformsAt(t, ns.all[0], "upper").untilDone()
	for p := range int32(3) {
		wantOutput(t, ns.all[0], "out", p, want)
	}
}

// untilTransformInBucket waits until the bucket has all records, and the newest version of a
// transform. Metadata that has a later topic has that version, too.
func (n *node) untilTransformInBucket() {
	n.t.Helper()
	n.topic(fmt.Sprint("after-", n.controller.View().Applied()), 1, tieredOnly)
	n.untilInBucket()
}

// A transform continues after a restore whose bucket lacks its newest output, and after a promote.
// A read replica runs none.
func TestTransformContinuesInSuccessors(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("in", 1, tieredOnly)
	old.topic("out", 1, withTable())
	x := transformsAt(t, old, "upper")
	x.deploy(upperScript, "", api.Deployment{})
	numbered(t, old.client, 0, 0, 10)
	x.untilDone()
	old.untilTransformInBucket()
	// The bucket gets the newest input, and no transaction of the transform.
	x.do(api.Pause, "")
	numbered(t, old.client, 0, 10, 20)
	old.untilTransformInBucket()
	w.way.set(func(*http.Request) mishap { return cut })
	x.do(api.Resume, "")
	x.untilDone()
	old.close()

	cfg := w.replicaConfig()
	cfg.Replica = false
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	restored := openNode(t, cfg)
	x = transformsAt(t, restored, "upper")
	x.do(api.Resume, "")
	want := numbered(t, restored.client, 0, 20, 30)
	x.untilDone()
	wantOutput(t, restored, "out", 0, want)

	restored.untilTransformInBucket()
	replica := openNode(t, w.replicaConfig())
	if _, err := transformsAt(t, replica, "").try(api.List, ""); !errors.Is(err, api.ErrNotServed) {
		t.Errorf("a read replica answers %v", err)
	}
	numbered(t, restored.client, 0, 30, 40) // the promote meets the transform at work
	promoted, _ := replica.promote(patient())
	want = numbered(t, promoted.client, 0, 40, 50)
	transformsAt(t, promoted, "upper").untilDone()
	wantOutput(t, promoted, "out", 0, want)
}

// The bucket has a transform's position, and not the output that was committed with it. A restore
// aborts that transaction, and the transform writes the output again. If the restore keeps it torn,
// the transform stays stopped until a person resumes it.
func TestTransformAfterTornTransaction(t *testing.T) {
	for _, keepTorn := range []bool{false, true} {
		t.Run(fmt.Sprint("keep=", keepTorn), func(t *testing.T) {
			w := newWorld(t)
			old := openNode(t, w.config())
			old.topic("in", 1, tieredOnly)
			late := old.topic("out", 1, tieredOnly)
			x := transformsAt(t, old, "upper")
			x.deploy(upperScript, "", api.Deployment{})
			sendTo(t, old.client, "in", 0, "a")
			x.untilDone()
			old.untilEnds("out", 2)
			old.untilTransformInBucket()
			old.bucket.Drop(record.PartitionID{Topic: late})
			sendTo(t, old.client, "in", 0, "b")
			x.untilDone()
			until(t, "the bucket has all but the output", func() error {
				for _, h := range old.partitions.All() {
					if o, err := h.Offsets(); h.Tiered() && h.ID().Topic != late && (err != nil || old.bucket.End(h.ID()) < o.HighWatermark) {
						return fmt.Errorf("%s is behind: %v", h.Name(), err)
					}
				}
				return nil
			})
			old.close()

			cfg := Config{}
			if keepTorn {
				cfg = w.restorePartial()
			} else {
				cfg, _ = w.restore()
			}
			n := openNode(t, cfg)
			if x = transformsAt(t, n, "upper"); keepTorn {
				x.untilStopped("may lack records in out-0 from offset 2")
				x.deploy(upperScript, "", api.Deployment{})
				x.untilStopped("after a restore")
				x.do(api.Resume, "0:1")
			}
			x.untilDone()
			wantOutput(t, n, "out", 0, "A B")
		})
	}
}

// The console's editor tests a script without writing anything, and deploys it. The page of the
// transform then controls it.
func TestConsoleEditsTransforms(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("in", 1, nil)
	sendTo(t, n.client, "in", 0, "<a>", "drop", "throw")
	b := newBrowser(n)
	b.Want("/transforms", "", http.StatusOK, "There is no transform")
	b.Want("/transform/edit", "", http.StatusOK, "delete value.password")
	form := url.Values{"name": {"picky"}, "input": {"in"}, "outputs": {"out"}, "from": {"earliest"},
		"script": {`registry.create("s", {schema: '"string"'});` + pickyScript}}.Encode()
	b.Want("/transform/edit", form+"&action=test", http.StatusOK, "0:0", "out, key k", "dropped", "cannot take throw")
	if v := n.controller.View(); v.TopicByName("out") != nil || v.TopicByName("_schemas") != nil {
		t.Error("the test has created a topic")
	}
	b.Do("/transform/edit", form+"&action=deploy")
	b.Await("/transform?name=picky", "is stopped", "offset 2 of in-0", "cannot take throw")
	b.Want("/groups", "", http.StatusOK, "!__transform.")
	b.Want("/transform/edit", form+"&action=deploy", http.StatusBadRequest, "There is a transform picky already")
	b.Want("/transform/edit?name=picky", "", http.StatusOK, "registry.create")
	b.Do("/transform?name=picky", "action=resume&from=0:3")
	b.Await("/transforms", "running")
	b.Want("/transform?name=picky", "action=delete&confirm=other", http.StatusBadRequest, "type its name")
	b.Do("/transform?name=picky", "action=delete&confirm=picky")
	b.Await("/transforms", "There is no transform")
	wantOutput(t, n, "out", 0, "<a>")
}

// A transform whose output is refused again and again still lets others have their turn.
func TestRefusedTransformKeepsNoSlot(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.poolSizes = memory.Sizes{memory.Transforms: 200 << 20} // one process
	n := openNode(t, cfg)
	n.topic("in", 1, nil)
	n.topic("out", 1, map[string]string{"cleanup.policy": "compact"})
	sendTo(t, n.client, "in", 0, slices.Repeat([]string{"no key"}, 10_000)...)
	refused := transformsAt(t, n, "refused")
	refused.deploy(upperScript, "earliest", api.Deployment{DeadLetter: "bad"})
	refused.until("it has begun", func(t api.Transform) bool { return t.Counts.DeadLetters > 0 })
	transformsAt(t, n, "other").deploy(upperScript, "", api.Deployment{Input: "in", Outputs: []string{"other"}})
	if letters := refused.do(api.Describe, "").Transforms[0].Counts.DeadLetters; letters > 1000 {
		t.Errorf("the other one has waited for %d dead letters", letters)
	}
}

// An endless loop has the only process. It stays throttled, so it is far from its limit of time
// when it has to give the process up.
func TestEndlessLoopGivesUpItsProcess(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports the CPU time of a child that runs")
	}
	const endless = `function transform(r) {
		if (r.value === "a") return r
		console.log("looping"); for (;;); }`
	cfg := testConfig(t.TempDir())
	cfg.poolSizes = memory.Sizes{memory.Transforms: 200 << 20} // one process
	n := openNode(t, cfg)
	n.topic("in", 1, nil)
	sendTo(t, n.client, "in", 0, "a", "loop")
	loops := transformsAt(t, n, "loops")
	n.topic("in2", 1, nil)
	other := transformsAt(t, n, "other")
	other.deploy(upperScript, "earliest", api.Deployment{Input: "in2", Outputs: []string{"other"}})
	loops.deploy(endless, "earliest", api.Deployment{})
	until(t, "the loop runs", func() error {
		return unless(strings.Contains(fmt.Sprint(loops.do(api.Logs, "")), "looping"), "no line")
	})
	sendTo(t, n.client, "in2", 0, "b")
	loops.until("it says why it waits", func(t api.Transform) bool {
		return strings.Contains(fmt.Sprint(t.Retrying), "other transforms needed its process")
	})
	other.untilDone()
	// The record in the loop is neither skipped nor blamed, and the one before it is not doubled.
	known := loops.until("its position is known", func(t api.Transform) bool { return len(t.Positions) > 0 && t.Positions[0].Next >= 0 })
	if at := known.Positions[0].Next; at > 1 {
		t.Errorf("the position is %d, behind the record in the loop", at)
	}
	if out := committedRecords(t, n, "out", 0); len(out) > 1 {
		t.Errorf("the output has %d records", len(out))
	}
}

// The policies of the outputs and of the dead-letter topic apply to what a transform writes.
func TestTransformMeetsPolicies(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("in", 1, nil)
	n.topic("out", 1, map[string]string{topicconfig.PolicyMasks: "card: remove", "tidewater.policy.rules": "positive: value.n > 0"})
	n.topic("bad", 1, map[string]string{topicconfig.PolicyMasks: "card: remove"})
	sendTo(t, n.client, "in", 0, `{"n":1,"card":7}`, `{"n":-2,"card":7}`, `{"n":3,"card":7}`, `card=7`, `{"n":4}`)
	x := transformsAt(t, n, "copy")
	x.deploy(`function transform(r) { return r }`, "earliest", api.Deployment{DeadLetter: "bad"})
	x.untilStopped("offset 3 of in-0, because the dead-letter topic bad refuses it")
	wantOutput(t, n, "out", 0, `{"n":1} {"n":3}`)
	wantOutput(t, n, "bad", 0, `{"n":-2}`)
	if headers := fmt.Sprintf("%s", committedRecords(t, n, "bad", 0)[0].Headers); !strings.Contains(headers, "rule positive") {
		t.Errorf("the dead letter has the headers %s", headers)
	}
}

// A transform waits when its user is over a quota. That of another user does not.
func TestTransformHasTheQuotasOfItsUser(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("in", 1, nil)
	if _, err := n.admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("ada")}},
		Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}}}}); err != nil {
		t.Fatal(err)
	}
	limited, free := transformsAt(t, n, "limited"), transformsAt(t, n, "free")
	limited.deploy(upperScript, "", api.Deployment{User: "ada"})
	free.deploy(upperScript, "", api.Deployment{User: "bob", Input: "in", Outputs: []string{"other"}})
	sendTo(t, n.client, "in", 0, strings.Repeat("a", 500_000)) // ada's quota for eight minutes
	limited.untilDone()
	for range 3 {
		sendTo(t, n.client, "in", 0, "more")
		free.untilDone()
	}
	if got := limited.do(api.Describe, "").Transforms[0]; got.State != api.Running || got.Positions[0].Next != 1 {
		t.Errorf("got %+v", got)
	}
}
