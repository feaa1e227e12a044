package linkview

import (
	"fmt"
	"testing"

	"tidewater/link/api"
)

func TestLinkNeverLooksBetterThanItsTopics(t *testing.T) {
	for want, other := range map[string]api.Topic{
		"mirroring ok 12 3s":         {State: "mirroring", Lag: 7, SecondsLeft: 3},
		"mirroring ok -1 -1ns":       {State: "mirroring", Lag: -1, SecondsLeft: -1},
		"partly paused warn 12 -1ns": {State: "paused", Lag: 7, SecondsLeft: -1},
		"partly mirroring ok 5 2s":   {State: "cut-over", Lag: -1, SecondsLeft: -1},
		"partly cut-over bad 5 2s":   {State: "cut-over", Lag: -1, SecondsLeft: -1, Cause: "the source has grown"},
	} {
		l := Of(api.Link{Topics: []api.Topic{{State: "mirroring", Lag: 5, SecondsLeft: 2}, other}})
		if got := fmt.Sprintf("%s %s %d %v", l.State, l.Tone, l.Lag, l.Left); got != want {
			t.Errorf("with %+v: got %s, want %s", other, got, want)
		}
	}
}

func TestTroubleComesFirstAmongManyTopics(t *testing.T) {
	var in api.Link
	for i := range int64(1000) {
		in.Topics = append(in.Topics, api.Topic{Name: fmt.Sprint("t", i), State: "mirroring", Lag: i})
	}
	in.Topics[500].State, in.Topics[500].Cause = "stopped", "recreated"
	l := Of(in)
	if all := l.Find("", ""); all[0].Name != "t500" || all[1].Name != "t999" || l.Cause != "t500: recreated" {
		t.Errorf("the list begins with %+v, and the cause is %q", all[:2], l.Cause)
	}
	if found := l.Find("t50", "mirroring"); len(found) != 10 {
		t.Errorf("found %+v", found)
	}
}
