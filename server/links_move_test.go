package server

import (
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/link/api"
	"tidewater/link/side"
)

func TestLinkCutsOverAndMovesBackWithItsGroups(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	source.setProps("t", map[string]string{"max.message.bytes": "600000"})
	properties := func() map[string]string { return source.controller.View().TopicByName("t").Configs }
	before := properties()
	n := openNode(t, testConfig(t.TempDir()))
	n.mustLink(create)
	n.untilMirrored("t", 0, 10)

	r := api.Request{Verb: api.Cutover, Topics: []string{"t"}, Move: api.MoveFlags{TimeoutMs: patience.Milliseconds()}, DryRun: true}
	plan := strings.Join(n.mustLink(r).Plan, "\n")
	if !strings.Contains(plan, "--add-config 'max.message.bytes=600000' --delete-config compression.type") || !maps.Equal(properties(), before) {
		t.Fatalf("the dry run leaves %v, and plans:\n%s", properties(), plan)
	}
	r.DryRun = false
	n.mustLink(r)
	n.untilLinkShows("t cut-over")
	if properties()["max.message.bytes"] != "78" {
		t.Fatalf("the source has %v", properties())
	}
	n.fill("t", 0, 10, 20)
	until(t, "the group commits here", func() error {
		return n.admin.CommitAllOffsets(t.Context(), "g", kadm.Offsets{"t": {0: {Topic: "t", At: 15, LeaderEpoch: -1}}})
	})

	r.Verb = api.Rollback
	n.mustLink(r)
	n.untilLinkShows("t mirroring")
	source.mustHold("t", 0, 20)
	if offsets, err := source.admin.FetchOffsets(t.Context(), "g"); err != nil || offsets["t"][0].At != 15 || !maps.Equal(properties(), before) {
		t.Fatalf("the source has the offsets %v (%v) and the properties %v", offsets, err, properties())
	}
	source.fill("t", 0, 20, 25)
	n.untilMirrored("t", 0, 25)

	v := n.mustLink(api.Request{Verb: api.Verify}).Verification
	for !v.Done {
		v = n.mustLink(api.Request{Verb: api.VerifyStatus, Verification: v.ID}).Verification
	}
	if len(v.Topics) != 1 || v.Topics[0] != (api.Verified{Topic: "t", Records: 25}) {
		t.Errorf("verify reports %+v", v.Topics)
	}
}

func TestLinkReportsABlockWithoutItsCutover(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	source.setProps("t", map[string]string{"max.message.bytes": "78"})
	n := openNode(t, testConfig(t.TempDir()))
	n.mustLink(create)
	n.untilLinkShows("t mirroring 0 a cutover has blocked")
}

func TestLinkNamesATrialCommitAndKeepsItFromTheSource(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	n := openNode(t, testConfig(t.TempDir()))
	n.mustLink(create)
	n.untilMirrored("t", 0, 10)
	for at, offset := range map[*node]int64{n: 3, source: 8} {
		until(t, "the group commits", func() error {
			return at.admin.CommitAllOffsets(t.Context(), "trial", kadm.Offsets{"t": {0: {Topic: "t", At: offset, LeaderEpoch: -1}}})
		})
	}
	r := api.Request{Verb: api.Cutover, Topics: []string{"t"}, Move: api.MoveFlags{TimeoutMs: patience.Milliseconds()}, DryRun: true}
	until(t, "the plan names the group", func() error {
		plan := strings.Join(n.mustLink(r).Plan, "\n")
		return unless(strings.HasSuffix(plan, "\n  trial"), plan)
	})
	r.DryRun = false
	n.mustLink(r)
	n.untilLinkShows("t cut-over")
	r.Verb = api.Rollback
	n.mustLink(r)
	n.untilLinkShows("t mirroring")
	if offsets, err := source.admin.FetchOffsets(t.Context(), "trial"); err != nil || offsets["t"][0].At != 8 {
		t.Fatalf("the source has the offsets %v: %v", offsets, err)
	}
}

func TestLinkSaysHowToLiftABlockThatItForgets(t *testing.T) {
	t.Parallel()
	_, create := linkSource(t)
	n := openNode(t, testConfig(t.TempDir()))
	n.mustLink(create)
	n.untilMirrored("t", 0, 10)
	n.mustLink(api.Request{Verb: api.Cutover, Topics: []string{"t"}, Move: api.MoveFlags{TimeoutMs: patience.Milliseconds()}})
	n.untilLinkShows("t cut-over")
	ofTopic := api.BlockNotes(t.Context(), n.client)["t"]
	ofLink := strings.Join(n.mustLink(api.Request{Verb: api.Delete}).Links[0].Notes, "")
	if want := "--entity-name t --delete-config max.message.bytes,compression.type"; !strings.Contains(ofTopic, want) || !strings.Contains(ofLink, want) {
		t.Errorf("the notes are %q and %q", ofTopic, ofLink)
	}
}

// A Kafka broker that starts knows no topic yet. A move must not conclude that the block is gone.
func TestLinkDoesNotTakeAnUnknownTopicAsUnblocked(t *testing.T) {
	t.Parallel()
	source := side.New(t.Context(), "the source", openNode(t, testConfig(t.TempDir())).client, "")
	if _, _, err := source.Blocked([]string{"t"}); err == nil {
		t.Error("the topic counts as not blocked")
	}
	if source.SetBlockProperties(map[string]map[string]string{"t": nil}, false) == nil {
		t.Error("the block counts as lifted")
	}
}
