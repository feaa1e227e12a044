package main

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"
)

const chartDir = "../helm/tidewater"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func render(t *testing.T, values string) ([]*unstructured.Unstructured, error) {
	c, err := loadChart(chartDir)
	check(t, err)
	cluster := &Cluster{}
	cluster.Name, cluster.Namespace = "main", "streams"
	check(t, yaml.Unmarshal([]byte("image: {repository: registry.example/tidewater}\n"+values), &cluster.Spec.Values))
	r, err := c.release(cluster)
	if err != nil {
		return nil, err
	}
	return r.render(3)
}

// The operator renders the chart with Helm's result.
func TestObjectsAreThoseOfHelm(t *testing.T) {
	const values = `
bucket: s3://logs?region=eu-west-1
auth: {existingSecret: admin, metadataKeySecret: keys}
external: {domain: kafka.example, annotations: {lb: internal}}
keyFiles: {policy-key-file: {secret: keys}}
podLabels: {build: 20261226}
resources: {limits: {cpu: 2}}
settings: {cache-bytes: 10737418240, super-users: "User:a, User:b"}
`
	ours, err := render(t, values)
	check(t, err)
	helm := exec.Command("helm", "template", "main", chartDir, "--namespace=streams", "--kube-version=1.34.0", "--no-hooks", "--values=-",
		"--set=image.repository=registry.example/tidewater")
	helm.Stdin, helm.Stderr = strings.NewReader(values), os.Stderr
	text, err := helm.Output()
	check(t, err)
	theirs, err := decodeObjects(string(bytes.ReplaceAll(text, []byte("managed-by: Helm"), []byte("managed-by: "+operatorName))))
	check(t, err)
	if len(ours) != len(theirs) {
		t.Errorf("%d objects, Helm has %d", len(ours), len(theirs))
	}
	for _, want := range theirs {
		if !slices.ContainsFunc(ours, func(o *unstructured.Unstructured) bool { return reflect.DeepEqual(o, want) }) {
			t.Errorf("the operator lacks %v", want)
		}
	}
}

func TestWrongValuesSayWhatToChange(t *testing.T) {
	for values, want := range map[string]string{
		"brokers: 5":                                             "spec.values.brokers: use spec.brokers",
		"tls: {enable: false}":                                   "spec.values.tls.enable: unknown key: want one of enabled,",
		"clusterDomain: evil.example":                            "spec.values.clusterDomain: use the operator's flag",
		`storage: {size: "1Gi\n---\nkind: Job"}`:                 "spec.values: storage.size: want only letters",
		`auth: {metadataKeySecret: "a}, b: {c"}`:                 "spec.values: auth.metadataKeySecret: want only letters",
		"external: {domain: b.other.SVC.local}":                  "spec.values: external.domain: want a domain outside",
		`bucket: "s3://key:ab/cd@logs"`:                          "spec.values: setting bucket: a ConfigMap must not have secrets",
		`settings: {kafka-properties: ["ssl.key.password = x"]}`: "spec.values: setting kafka-properties: a ConfigMap must not",
		"tls: 1":                           "spec.values.tls: want a map",
		"settings: null":                   "spec.values.settings: want a map",
		"tls: {enabled: 'false'}":          "spec.values.tls.enabled: want true or false",
		"settings: {join-only: false}":     "spec.values.settings.join-only: the operator sets this key",
		"settings: {bucket-secret-key: a}": "spec.values: setting bucket-secret-key: a ConfigMap must not have secrets",
	} {
		if _, err := render(t, values); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: %v, want %s", values, err, want)
		}
	}
}

// A running broker restarts only if all others are there. A pod that is down is replaced first.
func TestNextRestart(t *testing.T) {
	pods := map[rune]brokerPod{
		'o': {outdated: true, started: true, ready: true, available: true}, // old
		'n': {started: true, ready: true, available: true},                 // new
		'r': {started: true, ready: true},                                  // new, and ready for a moment
		'u': {outdated: true, started: true},                               // old and not ready
		'c': {outdated: true},                                              // old, and crashes
		'x': {},                                                            // new, and does not run
		'k': {running: true, restarted: true},                              // new, and crashes again and again
		'w': {running: true},                                               // new, and waits for a majority
	}
	states := map[rune]string{'a': "active", 'm': "maintenance", '-': "offline", 'd': "decommissioning"}
	const wait, done = -1, -2
	for _, c := range []struct {
		pods, brokers string // no brokers: no controller answers
		maintained    types.UID
		want          int
	}{
		{"nnn", "aaa", "", done}, {"ooo", "aaa", "", 2}, {"oon", "aaa", "", 1}, {"ooo", "maa", "0", 0}, {"oor", "aaa", "", wait},
		{"oox", "aa-", "", wait}, {"uoo", "-aa", "", 0}, {"coo", "-aa", "", 0}, {"ooo", "maa", "", wait}, {"ooo", "-am", "2", wait},
		{"uoo", "aaa", "", 0}, {"oou", "aaa", "", 2}, {"oooo", "aaad", "", wait}, {"ooox", "aaa", "", wait},
		{"ooo", "", "", wait}, {"uuu", "", "", wait}, {"occ", "", "", 1}, {"uuo", "aaa", "", wait}, {"uoo", "aam", "2", wait},
		// A template that may be broken does not spread, and a repair does.
		{"cox", "", "", wait}, {"cok", "", "", wait}, {"cooox", "-aaa-", "", wait}, {"wcc", "", "", 1}, {"cxnnn", "--aaa", "", 0},
	} {
		var all []brokerPod
		for id, letter := range c.pods {
			pod := pods[letter]
			pod.id, pod.uid = id, types.UID(rune('0'+id))
			all = append(all, pod)
		}
		var v *view
		for id, letter := range c.brokers {
			if v == nil {
				v = &view{}
			}
			v.Brokers = append(v.Brokers, broker{ID: id, State: states[letter], Up: letter != '-'})
		}
		got := done
		if next, err := nextRestart(all, v, c.maintained); next != nil {
			got = next.id
		} else if err != nil {
			got = wait
		}
		if got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

type fieldSchema struct {
	Type       string
	Properties map[string]fieldSchema
	Items      *fieldSchema
}

// Kubernetes drops a field that a definition lacks, and a wrong type would break a whole list.
func TestDefinitionsMatchTheTypes(t *testing.T) {
	var list struct {
		Items []struct {
			Spec struct {
				Names    struct{ Kind string }
				Versions []struct {
					Schema struct{ OpenAPIV3Schema fieldSchema }
				}
			}
		}
	}
	text, err := os.ReadFile("manifests/crds.yaml")
	check(t, err)
	check(t, yaml.Unmarshal(text, &list))
	specs := map[string]any{"Cluster": ClusterSpec{}, "Topic": TopicSpec{}, "User": UserSpec{}, "Schema": SchemaSpec{}}
	if len(list.Items) != len(specs) {
		t.Fatalf("%d definitions", len(list.Items))
	}
	for _, item := range list.Items {
		kind, fields := item.Spec.Names.Kind, item.Spec.Versions[0].Schema.OpenAPIV3Schema.Properties
		compare(t, kind+".spec", reflect.TypeOf(specs[kind]), fields["spec"])
		compare(t, kind+".status", reflect.TypeFor[Status](), fields["status"])
	}
}

func compare(t *testing.T, path string, of reflect.Type, s fieldSchema) {
	want := map[reflect.Kind]string{reflect.Struct: "object", reflect.Map: "object", reflect.Slice: "array", reflect.String: "string", reflect.Bool: "boolean",
		reflect.Int: "integer", reflect.Int16: "integer", reflect.Int32: "integer", reflect.Int64: "integer"}[of.Kind()]
	switch {
	case of.Name() == "Time":
	case of.Kind() == reflect.Pointer:
		compare(t, path, of.Elem(), s)
	case s.Type != want:
		t.Errorf("%s has the type %q, want %s", path, s.Type, want)
	case of.Kind() == reflect.Slice:
		compare(t, path+"[]", of.Elem(), *s.Items)
	case of.Kind() == reflect.Struct:
		left := maps.Clone(s.Properties)
		for _, f := range reflect.VisibleFields(of) {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
				compare(t, path+"."+name, f.Type, s.Properties[name])
				delete(left, name)
			}
		}
		if len(left) > 0 {
			t.Errorf("%s has further fields: %v", path, left)
		}
	}
}
