package tables

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"tidewater/iceberg/publish"
)

// Each catalog that fails is one problem. A table with a fault of its own keeps its problem.
func TestFailingPublicationsAreOneProblemPerCatalog(t *testing.T) {
	var all []*tableWriter
	now := time.Now()
	fail := func(name, to string, err error) {
		one := &tableWriter{ident: Ident(name, "topics")}
		one.publication.record(publishRun{to: to, began: now.Add(-time.Minute)}, err)
		all = append(all, one)
	}
	for i := range 10 {
		fail(fmt.Sprint("t", i), []string{"east", "west"}[i%2], errors.New("no answer"))
	}
	fail("foreign", "east", publish.ErrForeign)
	got := perCatalog(publicationFaults(all, now))
	const east = "publications to catalog east fail for 5 tables (topics.t0, topics.t2, topics.t4 and 2 more). " +
		"For example, publishing table topics.t0 has failed: no answer"
	if text := fmt.Sprint(got); len(got) != 3 || !strings.Contains(text, east) || !strings.Contains(text, "topics.foreign") {
		t.Errorf("the problems are %s", text)
	}
}

// One broken table makes Glue pause after each of its retries. The others must not retry in step
// with it.
func TestSkippedPublicationRunsSoonAfterThePause(t *testing.T) {
	now := time.Now()
	for _, skipped := range []bool{true, false} {
		p := publication{lag: 5 * time.Minute}
		p.record(publishRun{to: "aws", began: now, skipped: skipped}, errors.New("no answer"))
		if due := p.due(publishRun{to: "aws", began: now.Add(publishRetry / 3)}, publishPauseMin); due != skipped {
			t.Errorf("skipped is %t, and due is %t", skipped, due)
		}
	}
}
