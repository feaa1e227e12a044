package main

import (
	"regexp"
	"strings"
	"testing"
	"text/template"
)

// guard renders the chart's guard.yaml as Helm would, if lookup finds these objects by their kind.
// The test is here because `helm template` looks nothing up.
func guard(t *testing.T, values string, brokers int, live map[string]map[string]any) error {
	r := newReconciler(t, "", values).release
	r.values["brokers"] = brokers
	r.chart.templates.Funcs(template.FuncMap{"lookup": func(args ...string) map[string]any { return live[args[1]] }})
	_, err := r.chart.include("guard.yaml", r.data)
	return err
}

var overrideWord = regexp.MustCompile(`override=(unsafe-\w+)`)

func TestChartRefusesValuesThatCutBrokersOff(t *testing.T) {
	objects, err := newReconciler(t, "", "").render()
	check(t, err)
	live := map[string]map[string]any{}
	for _, o := range objects {
		live[o.GetKind()] = o.Object
	}
	check(t, guard(t, "settings: {memory: 1GiB}, auth: {existingSecret: main-tidewater-admin}", 4, live))
	other := "none"
	for values, key := range map[string]string{
		"tls: {existingSecret: new}": "tls.existingSecret", "tls: {issuerRef: {name: new}}": "tls.issuerRef", "tls: {enabled: false}": "tls.enabled",
		"auth: {existingSecret: new}": "auth.existingSecret", "auth: {enabled: false}": "auth.enabled",
	} {
		err := guard(t, values+", override: "+other, 3, live)
		if err == nil || !strings.Contains(err.Error(), key+": the brokers run with") {
			t.Fatalf("%s: %v", values, err)
		}
		other = overrideWord.FindStringSubmatch(err.Error())[1]
		check(t, guard(t, values+", override: "+other, 3, live))
	}
	notes := live["StatefulSet"]["metadata"].(map[string]any)["annotations"].(map[string]any)
	notes["tidewater.dev/access"] = strings.Replace(notes["tidewater.dev/access"].(string), "cluster.local", "old.example", 1)
	if err := guard(t, "", 3, live); err == nil || !strings.Contains(err.Error(), "clusterDomain: the brokers run with old.example") {
		t.Errorf("another domain: %v", err)
	}
}

func TestChartRefusesAnInstallWithTooFewBrokers(t *testing.T) {
	var claims []any
	for _, name := range []string{"data-main-tidewater-2", "data-main-tidewater-4", "data-main-tidewater-b-7", "data-other-9", "12"} {
		claims = append(claims, map[string]any{"metadata": map[string]any{"name": name}})
	}
	live := map[string]map[string]any{"PersistentVolumeClaim": {"items": claims}}
	check(t, guard(t, "", 5, live))
	err := guard(t, "", 4, live)
	if err == nil || !strings.Contains(err.Error(), "the claim data-main-tidewater-4 would get no broker") {
		t.Fatal(err)
	}
	check(t, guard(t, "override: "+overrideWord.FindStringSubmatch(err.Error())[1], 4, live))
}
