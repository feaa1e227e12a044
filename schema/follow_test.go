package schema

import "testing"

func TestFollowKeepsIDsAndRefusesConflicts(t *testing.T) {
	w := newWorld(t)
	w.api.cfg.Link = func() string { return "old" }
	follow := func(id int, text string, deleted bool) FollowResult {
		r, err := w.api.Follow(t.Context(), FollowRequest{Version: &Version{Subject: "s", Version: 1, ID: id, Schema: Schema{Text: text}, Deleted: deleted}})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	follow(7, one, false)
	before, _ := w.Offsets()
	follow(7, one, false)
	conflict := follow(7, two, false).Conflict
	if after, _ := w.Offsets(); !conflict || after.HighWatermark != before.HighWatermark {
		t.Errorf("conflict is %v, and the log ends at %d instead of %d", conflict, after.HighWatermark, before.HighWatermark)
	}
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":7…`)
	w.ask("POST /subjects/s/versions "+given(two, ""), "422 …")
	if follow(8, two, false).Refusal == "" {
		t.Error("a reused version is not reported")
	}
	follow(7, one, true)
	w.ask("GET /subjects", `200 ["s.linked8"]`)
	w.ask("GET /schemas/ids/7/schema", "200 "+one)
}
