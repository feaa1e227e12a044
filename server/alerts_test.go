package server

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"tidewater/transform/api"
)

// alert is a rule of deploy/prometheus/alerts.yml, in the part of PromQL that it uses.
type alert struct {
	metric  string
	summed  bool // else it is the highest that counts
	compare string
	bound   float64
}

// otherAlerts are the rules that this test cannot evaluate: they use more of PromQL, or metrics
// that its cluster does not have. 'make monitoring' evaluates them.
var otherAlerts = []string{"TidewaterBrokerDown", "TidewaterBucketRequestsFailing", "TidewaterBucketDamaged",
	"TidewaterBucketCheckOverdue", "TidewaterReplicaLag", "TidewaterLinkNotCopying", "TidewaterLinkBehind"}

func documentedAlerts(t *testing.T) []alert {
	t.Helper()
	form := regexp.MustCompile(`^(max|sum) by \([a-z, ]+\) \(tidewater_([a-z_]+)\) (>|!=) ([0-9]+)$`)
	overTime := regexp.MustCompile(`max_over_time\((\w+)\[\w+\]\)`) // of one sample, it is that sample
	var out []alert
	for _, rule := range alertRules(t, "alerts.yml") {
		if slices.Contains(otherAlerts, rule.Alert) {
			continue
		}
		m := form.FindStringSubmatch(overTime.ReplaceAllString(rule.Expr, "$1"))
		if m == nil {
			t.Fatalf("rule %q is not understood", rule.Expr)
		}
		bound, err := strconv.ParseFloat(m[4], 64)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, alert{m[2], m[1] == "sum", m[3], bound})
	}
	if len(out) < 10 {
		t.Fatalf("only %d rules are found", len(out))
	}
	return out
}

// firing are the metrics whose alerts fire, by what these brokers show; lacking are those
// that none of them has.
func firing(alerts []alert, brokers ...*node) (firing, lacking []string) {
	for _, a := range alerts {
		var values []float64
		for _, n := range brokers {
			values = slices.AppendSeq(values, maps.Values(n.values(a.metric)))
		}
		if len(values) == 0 {
			lacking = append(lacking, a.metric)
			continue
		}
		value := slices.Max(values)
		if a.summed {
			value = 0
			for _, v := range values {
				value += v
			}
		}
		if a.compare == ">" && value > a.bound || a.compare == "!=" && value != a.bound {
			firing = append(firing, a.metric)
		}
	}
	return firing, lacking
}

// Shows that the alerts of deploy/prometheus/alerts.yml are about metrics that there are, that
// none fires in a healthy cluster, and that those for full disks and lost brokers fire when they
// should. Other tests show the metrics of the bucket, tables and groups in their states.
func TestDocumentedAlertsFire(t *testing.T) {
	alerts := documentedAlerts(t)
	w := newWorld(t)
	cfgs := threeOf(t, w.configIn)
	d := faulty(&cfgs[0])
	ns := openNodes(t, cfgs)
	ns.topic(0, "t", 3, withTable())
	ns.all[0].fill("t", 0, 0, 1)
	until(t, "a group commits", func() error { return ns.all[1].commitOffset("g", "t", 0) })
	transformsAt(t, ns.all[0], "upper").deploy(upperScript, "", api.Deployment{Input: "t", Outputs: []string{"out"}})
	wants := func(when string, want []string, brokers ...*node) {
		t.Helper()
		until(t, when, func() error {
			got, lacking := firing(alerts, brokers...)
			if len(want) == 0 && len(lacking) > 0 {
				return fmt.Errorf("no broker has %v", lacking)
			}
			for _, metric := range want {
				if !slices.Contains(got, metric) {
					return fmt.Errorf("%s does not fire, only %v", metric, got)
				}
			}
			if len(want) == 0 && len(got) > 0 {
				return fmt.Errorf("%v fire", got)
			}
			return nil
		})
	}
	wants("no alert fires in a healthy cluster", nil, ns.all...)
	fill(d.Load(), new(atomic.Int64))
	wants("a full disk wakes somebody", []string{"data_dir_full", "problems"}, ns.all...)
	d.Load().Clear()
	wants("nobody is woken after that", nil, ns.all...)
	ns.all[1].close()
	ns.all[2].close()
	wants("lost brokers wake somebody", []string{"partitions_lost_majority", "partitions_leaderless", "partitions_under_replicated", "controller_leading"},
		ns.all[0])
}
