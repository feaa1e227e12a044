package kafkaconfig

import (
	"strings"
	"testing"
	"time"
)

// Shows that a group's own property holds before its broker's, and that before
// Kafka's default.
func TestValues(t *testing.T) {
	const name = "consumer.session.timeout.ms"
	broker := Broker{"group.consumer.session.timeout.ms": "46000", "log.dir": "/elsewhere"}
	for _, tt := range []struct {
		g    Group
		want time.Duration
	}{
		{Group{}, 45 * time.Second},
		{Group{Broker: broker}, 46 * time.Second},
		{Group{map[string]string{name: " 47000 "}, broker}, 47 * time.Second},
		{Group{map[string]string{name: "unreadable"}, broker}, 46 * time.Second},
	} {
		if got := tt.g.Millis(name); got != tt.want {
			t.Errorf("%v: %v, want %v", tt.g, got, tt.want)
		}
	}
}

// Shows that bounds are the broker's, and that each fault names the property, the
// bound and what would do.
func TestFaults(t *testing.T) {
	wide := Broker{"group.consumer.min.session.timeout.ms": "1", "group.consumer.max.heartbeat.interval.ms": "100000"}
	for _, tt := range []struct {
		broker Broker
		own    map[string]string
		want   string
	}{
		{nil, nil, ""},
		{nil, map[string]string{"consumer.session.timeout.ms": "45000", "consumer.heartbeat.interval.ms": "15000"}, ""},
		{nil, map[string]string{"consumer.session.timeout.ms": "44999"}, "group.consumer.min.session.timeout.ms; allowed: 45000 or more"},
		{nil, map[string]string{"consumer.session.timeout.ms": "60001"}, "group.consumer.max.session.timeout.ms; allowed: 60000 or less"},
		{nil, map[string]string{"consumer.heartbeat.interval.ms": "15001"}, "group.consumer.max.heartbeat.interval.ms"},
		{nil, map[string]string{"consumer.heartbeat.interval.ms": "0"}, "not a valid int"},
		{nil, map[string]string{"share.nothing": "0"}, "unknown"},
		{nil, map[string]string{"share.renew.acknowledge.enable": " False"}, ""},
		{nil, map[string]string{"share.renew.acknowledge.enable": "no"}, "true, false"},
		{wide, map[string]string{"consumer.session.timeout.ms": "5000"}, "not above consumer.heartbeat.interval.ms; allowed: 5001 or more"},
		{wide, map[string]string{"consumer.heartbeat.interval.ms": "45000"}, "consumer.session.timeout.ms=45000: is not above"},
		{wide, map[string]string{"consumer.session.timeout.ms": "5001"}, ""},
	} {
		got := ""
		for _, f := range (Group{tt.own, tt.broker}).Faults() {
			got += f.Error()
		}
		if (tt.want == "") != (got == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%v over %v: %q, want %q", tt.own, tt.broker, got, tt.want)
		}
	}
}

// Shows that a broker's properties are refused where groups could not live by them,
// and that those of others are none of this package's business.
func TestBrokerFaults(t *testing.T) {
	for name, want := range map[string]string{
		"group.max.size=0":                  "group.max.size=0: is not a valid int for this property; allowed: 1 or more",
		"group.max.session.timeout.ms=5000": "group.min.session.timeout.ms=6000: is above group.max.session.timeout.ms; allowed: 5000 or less",
		"group.consumer.session.timeout.ms=70000": "consumer.session.timeout.ms=70000: " +
			"is above the brokers' group.consumer.max.session.timeout.ms; allowed: 60000 or less",
		"group.consumer.min.heartbeat.interval.ms=1":     "",
		"offsets.retention.check.interval.ms=1":          "",
		"log.retention.ms=what no property of topics is": "",
	} {
		name, value, _ := strings.Cut(name, "=")
		got := ""
		for _, f := range (Broker{name: value}).Faults() {
			got += f.Error()
		}
		if got != want {
			t.Errorf("%s=%s: %q, want %q", name, value, got, want)
		}
	}
}

func TestClientMetrics(t *testing.T) {
	for _, ok := range []map[string]string{nil, {"metrics": "", "interval.ms": "100"},
		{"metrics": "*", "match": "client_software_name=java,client_software_version=11.1.*"}} {
		if faults := Subscription(ok).Faults(); faults != nil {
			t.Errorf("%v: %v", ok, faults)
		}
	}
	for name, value := range map[string]string{"interval.ms": "99", "match": "client_id", "metrics": "a,a", "metric": "a"} {
		if faults := (Subscription{name: value}).Faults(); len(faults) != 1 || faults[0].Name != name {
			t.Errorf("%s=%s: %v", name, value, faults)
		}
	}
	if faults := (Subscription{"match": "client_id=("}).Faults(); len(faults) != 1 {
		t.Errorf("a broken expression: %v", faults)
	}
	long := "client_id=" + strings.Repeat("a", 10_000)
	if faults := (Subscription{"match": long + "," + long + "b"}).Faults(); len(faults) != 1 {
		t.Errorf("long expressions: %d faults", len(faults))
	}
}

// Shows that every property that a group's names is there, and sound with Kafka's
// defaults.
func TestTables(t *testing.T) {
	for _, d := range Groups() {
		for _, name := range []string{d.Broker, d.Least, d.Most} {
			if _, ok := Brokers().Find(name); name != "" && !ok {
				t.Errorf("%s names %s, which no broker has", d.Name, name)
			}
		}
		if _, ok := Groups().Find(d.Above); d.Above != "" && !ok {
			t.Errorf("%s names %s, which no group has", d.Name, d.Above)
		}
	}
	for _, table := range []Table{Groups(), Brokers(), ClientMetrics()} {
		for _, d := range table {
			if !strings.HasSuffix(d.Doc, ".") || d.Broker == "" && !d.check(d.Default) {
				t.Errorf("%s: default %q, documentation %q", d.Name, d.Default, d.Doc)
			}
		}
	}
	if faults := (Group{}).Faults(); faults != nil {
		t.Error(faults)
	}
}
