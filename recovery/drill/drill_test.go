package drill

import (
	"bytes"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidewater/recovery/offline"
)

// lossyReport is the report about a restore with every kind of loss.
func lossyReport() *Report {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	r := newReport(&Config{Bucket: "s3://logs"}, now)
	r.Cluster, r.Recovery = "yTvQvU9UQjawQpEr7MIlKQ", &Recovery{Seconds: 1.5}
	r.addRestore(&offline.RestoreReport{
		NewestTail: now.Add(-7 * time.Second), Empty: []string{"audit"}, NewPasswords: []string{"<script>"},
		LeftOut: []offline.OmittedRange{{Topic: "orders", Partition: 1, End: 10, Behind: 20}},
		Cut:     []offline.CutTransaction{{Topic: "orders", Partition: 3, ProducerID: 1005, First: 4, Missing: 9}},
		Late:    []offline.LateBroker{{Node: 2, Wrote: now.Add(-time.Hour)}},
	}, time.Second)
	return r
}

// Every form of the report shows every loss. The page escapes names and loads nothing else.
func TestReportShowsEveryLoss(t *testing.T) {
	r := lossyReport()
	var text, page, line bytes.Buffer
	for _, err := range []error{r.WriteText(&text), r.WriteHTML(&page), r.WriteJSON(&line)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{"orders-1", "ends at offset 10", "orders-3: producer 1005, from offset 9",
		"broker 2 last uploaded at 2026-01-02T02:04:05Z", "audit", "script"} {
		for _, form := range []string{text.String(), page.String(), line.String()} {
			if !strings.Contains(form, want) {
				t.Errorf("%q is not in %s", want, form)
			}
		}
	}
	if found := regexp.MustCompile(`<script|<link|src=|href=|url\(`).FindString(page.String()); found != "" {
		t.Errorf("the page has %q", found)
	}
	var back Report
	if err := json.Unmarshal(line.Bytes(), &back); err != nil || back.FailureCount != 1 || back.Failures[0].Problem != Gap {
		t.Errorf("a gap is no failure: %s, %v", &line, err)
	}
}

// The age of the newest data is the higher one by the store's clock and by the writer's.
func TestAgeIsNeverUnderstated(t *testing.T) {
	for _, c := range []struct {
		store, writer time.Duration
		want          float64
	}{{time.Second, time.Minute, 60}, {time.Minute, -time.Hour, 60}, {math.MaxInt64, time.Minute, 60}, {0, -time.Second, 0}} {
		r := newReport(&Config{}, time.Now())
		r.addRestore(&offline.RestoreReport{NewestTail: r.Started.Add(-c.writer)}, c.store)
		if *r.Loss.AgeSeconds != c.want {
			t.Errorf("%+v: the age is %v", c, *r.Loss.AgeSeconds)
		}
	}
}

// The operator's page names exactly the metrics that a drill writes, also in its alert rules.
func TestDocumentedMetricsExist(t *testing.T) {
	path := filepath.Join(t.TempDir(), "drill.prom")
	if err := lossyReport().WriteMetrics(path); err != nil {
		t.Fatal(err)
	}
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	written, page := read(path), read("../../docs/operations/drill.md")
	for _, name := range regexp.MustCompile(`tidewater_drill_[a-z_]+`).FindAllString(written+page, -1) {
		if !strings.Contains(written, "\n"+name+"{") || !strings.Contains(page, "`"+name+"`") {
			t.Errorf("%s is not written, or not in the page's table", name)
		}
	}
	if !strings.Contains(written, `tidewater_drill_failures{bucket="s3://logs"} 1`) {
		t.Errorf("the failure is not counted: %s", written)
	}
}

// A drill deletes the directory of a killed drill, and no other.
func TestOnlyDirectoriesOfKilledDrillsAreDeleted(t *testing.T) {
	parent := t.TempDir()
	running, remove, err := makeDir(parent)
	if err != nil {
		t.Fatal(err)
	}
	defer remove()
	killed, foreign := filepath.Join(parent, dirPrefix+"killed"), filepath.Join(parent, dirPrefix+"reports")
	for _, err := range []error{os.Mkdir(killed, 0o700), os.WriteFile(filepath.Join(killed, markFile), nil, 0o600), os.Mkdir(foreign, 0o700)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	_, removeNext, err := makeDir(parent)
	if err != nil {
		t.Fatal(err)
	}
	defer removeNext()
	for dir, stays := range map[string]bool{running: true, foreign: true, killed: false} {
		if _, err := os.Stat(dir); (err == nil) != stays {
			t.Errorf("%s: %v", dir, err)
		}
	}
}
