package loglevel

import (
	"strings"
	"testing"
	"time"
)

func TestJSONFollowsTheLevelsAndBundlesGetText(t *testing.T) {
	var out, bundle strings.Builder
	l := Over(Output(&out, true, &bundle))
	l.Logger().Debug("hidden")
	if err := l.Alter([]Change{{Name: Root, Level: "debug"}}, false); err != nil {
		t.Fatal(err)
	}
	l.Logger().With("level", 24).Debug("shown", "took", time.Second)
	if got := out.String(); strings.Contains(got, "hidden") || !strings.Contains(got, `"level":"DEBUG","msg":"shown","level_value":24,"took":"1s"}`) {
		t.Errorf("the log has %s", got)
	}
	if !strings.Contains(bundle.String(), "msg=shown level=24 took=1s") {
		t.Errorf("the bundle has %s", &bundle)
	}
}
