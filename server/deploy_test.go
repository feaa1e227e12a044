package server

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"tidewater/recovery/drill"
)

// alertRule is a rule of deploy/prometheus.
type alertRule struct {
	Alert, Expr string
	Annotations struct{ Runbook string }
}

func readRepo(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", path))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func alertRules(t *testing.T, files ...string) (rules []alertRule) {
	t.Helper()
	for _, name := range files {
		var file struct{ Groups []struct{ Rules []alertRule } }
		if err := yaml.Unmarshal(readRepo(t, "deploy/prometheus/"+name), &file); err != nil || len(file.Groups) == 0 {
			t.Fatalf("%s has no rules: %v", name, err)
		}
		for _, g := range file.Groups {
			rules = append(rules, g.Rules...)
		}
	}
	return rules
}

// knownMetrics returns the labels of each time series of brokers and drills, by name.
// TestReferenceOfMetrics keeps the reference equal to the code.
func knownMetrics(t *testing.T) map[string][]string {
	t.Helper()
	known := map[string][]string{}
	row := regexp.MustCompile("(?m)^\\| `(tidewater_\\w+)` \\| (\\w+) \\|([^|]*)\\|")
	for _, m := range row.FindAllStringSubmatch(string(readRepo(t, "docs/reference/metrics.md")), -1) {
		labels := regexp.MustCompile(`\w+`).FindAllString(m[3], -1)
		if m[2] == "histogram" {
			known[m[1]+"_bucket"], known[m[1]+"_sum"], known[m[1]+"_count"] = append(labels, "le"), labels, labels
		} else {
			known[m[1]] = labels
		}
	}
	var report drill.Report
	if err := json.Unmarshal([]byte(`{"recovery": {}}`), &report); err != nil {
		t.Fatal(err)
	}
	report.Loss.AgeSeconds = new(float64)
	path := filepath.Join(t.TempDir(), "drill.prom")
	if err := report.WriteMetrics(path); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^(tidewater_\w+)\{(\w+)=`).FindAllStringSubmatch(string(text), -1) {
		known[m[1]] = m[2:]
	}
	return known
}

// Shows that the rules and the dashboard name only metrics that exist, and only their labels. A
// wrong name would not be an error in Prometheus: the alert would just never fire.
func TestRulesAndDashboardUseExistingMetrics(t *testing.T) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(readRepo(t, "deploy/grafana/tidewater.json"), &dashboard); err != nil {
		t.Fatal(err)
	}
	var queries []string
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	if len(queries) < 50 {
		t.Fatalf("only %d queries are found in the dashboard", len(queries))
	}
	for _, r := range alertRules(t, "alerts.yml", "drill-alerts.yml") {
		queries = append(queries, r.Expr)
	}
	known := knownMetrics(t)
	metric, used := regexp.MustCompile(`tidewater_\w+`), regexp.MustCompile(`(?:by|on) \(([^)]*)\)|(\w+)(?:=|!=|=~|!~)"`)
	for _, q := range queries {
		labels := []string{"job", "instance"} // Prometheus adds them
		for _, name := range metric.FindAllString(q, -1) {
			own, ok := known[name]
			if !ok {
				t.Errorf("%s: there is no metric %s", q, name)
			}
			labels = append(labels, own...)
		}
		for _, m := range used.FindAllStringSubmatch(q, -1) {
			for label := range strings.SplitSeq(m[1]+m[2], ", ") {
				if !slices.Contains(labels, label) {
					t.Errorf("%s: the metrics have no label %s", q, label)
				}
			}
		}
	}
}

// wantLink fails unless the file of a link exists, and has the heading that the link names.
func wantLink(t *testing.T, dir, link string) {
	t.Helper()
	file, anchor, _ := strings.Cut(link, "#")
	page := string(readRepo(t, filepath.Join(dir, file)))
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(page, -1) {
		words := regexp.MustCompile(`[^a-z0-9 -]`).ReplaceAllString(strings.ToLower(m[1]), "")
		if strings.ReplaceAll(words, " ", "-") == anchor {
			return
		}
	}
	if anchor != "" {
		t.Errorf("%s: the page has no such heading", link)
	}
}

// Shows that each alert links to its own section of the docs, that the links of these sections
// resolve, and that promtool has a case in which the alert fires.
func TestEachAlertHasARunbookAndACase(t *testing.T) {
	const page = "docs/operations/alerts.md"
	var cases struct {
		Tests []struct {
			Checks []struct {
				Alertname string
				Fired     []any `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	if err := yaml.Unmarshal(readRepo(t, "deploy/prometheus/alerts_test.yml"), &cases); err != nil {
		t.Fatal(err)
	}
	fires := map[string]bool{}
	for _, c := range cases.Tests {
		for _, check := range c.Checks {
			fires[check.Alertname] = fires[check.Alertname] || len(check.Fired) > 0
		}
	}
	rules := alertRules(t, "alerts.yml", "drill-alerts.yml")
	for _, r := range rules {
		if want := page + "#" + strings.ToLower(r.Alert); r.Annotations.Runbook != want {
			t.Errorf("%s has the runbook %q, want %s", r.Alert, r.Annotations.Runbook, want)
			continue
		}
		wantLink(t, "", r.Annotations.Runbook)
		if !fires[r.Alert] {
			t.Errorf("%s fires in no case of alerts_test.yml", r.Alert)
		}
	}
	text := string(readRepo(t, page))
	if n := strings.Count(text, "\n### "); n != len(rules) {
		t.Errorf("%s describes %d alerts, and there are %d", page, n, len(rules))
	}
	for _, m := range regexp.MustCompile(`\]\(([^)]+)\)`).FindAllStringSubmatch(text, -1) {
		wantLink(t, filepath.Dir(page), m[1])
	}
}
