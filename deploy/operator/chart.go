package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"text/template"

	"github.com/Masterminds/sprig/v3"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	documents "k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/yaml"
)

// chart renders the Helm chart, which is the only source of the brokers' objects. It has those of
// Helm's functions that the chart uses; a test compares its output with Helm's.
type chart struct {
	templates *template.Template
	files     []string
	defaults  map[string]any
}

func loadChart(dir string) (*chart, error) {
	c := &chart{}
	text, err := os.ReadFile(filepath.Join(dir, "values.yaml"))
	if err = errors.Join(err, yaml.Unmarshal(text, &c.defaults)); err != nil {
		return nil, err
	}
	funcs := sprig.TxtFuncMap()
	maps.Copy(funcs, template.FuncMap{
		"include": c.include,
		"lookup":  func(...string) map[string]any { return nil }, // the operator never replaces a Secret
		"fail":    func(message string) (string, error) { return "", invalid("spec.values: %s", message) },
		"required": func(message string, v any) (any, error) {
			if v == nil || v == "" {
				return nil, invalid("spec.values: %s", message)
			}
			return v, nil
		},
		"toYaml": func(v any) (string, error) {
			text, err := yaml.Marshal(v)
			return strings.TrimSuffix(string(text), "\n"), err
		},
		"fromYaml": func(text string) (m map[string]any, err error) {
			err = yaml.Unmarshal([]byte(text), &m)
			return m, err
		},
	})
	if c.templates, err = template.New("").Funcs(funcs).Option("missingkey=zero").ParseGlob(filepath.Join(dir, "templates", "*")); err != nil {
		return nil, err
	}
	for _, t := range c.templates.Templates() {
		if strings.HasSuffix(t.Name(), ".yaml") && t.Name() != "check.yaml" { // the operator does the checks of Helm's hooks itself
			c.files = append(c.files, t.Name())
		}
	}
	slices.Sort(c.files)
	return c, nil
}

func (c *chart) include(name string, data any) (string, error) {
	var out strings.Builder
	err := c.templates.ExecuteTemplate(&out, strings.TrimPrefix(name, "/"), data)
	return strings.ReplaceAll(out.String(), "<no value>", ""), err
}

// release is the chart with the values of one Cluster.
type release struct {
	chart        *chart
	data, values map[string]any
	// name is that of the StatefulSet, and domain that of its pods.
	name, domain, adminSecret, tlsSecret string
	tls, auth                            bool
	// access has the values that all brokers and the operator must have in common, by their keys.
	access map[string]string
}

func (c *chart) release(cluster *Cluster) (*release, error) {
	r := &release{chart: c, values: *clone(&c.defaults)}
	if err := merge(r.values, *clone(&cluster.Spec.Values), "spec.values"); err != nil {
		return nil, err
	}
	if _, set := cluster.Spec.Values["brokers"]; set {
		return nil, invalid("spec.values.brokers: use spec.brokers")
	}
	// The operator sends the admin token to hosts in this domain.
	if _, set := cluster.Spec.Values["clusterDomain"]; set {
		return nil, invalid("spec.values.clusterDomain: use the operator's flag --cluster-domain")
	}
	settings := r.values["settings"].(map[string]any)
	for _, key := range []string{"join-only", "replica", "replica-of"} {
		if _, set := settings[key]; set {
			return nil, invalid("spec.values.settings.%s: the operator sets this key: remove it", key)
		}
	}
	if source := cluster.Spec.ReadReplica; source != nil {
		settings["replica"], settings["replica-of"] = true, source.ClusterID
	}
	if r.values["bucket"] == "" && (cluster.Spec.ReadReplica != nil || cluster.Spec.Restore != nil) {
		return nil, invalid("spec.values.bucket: name the bucket of the cluster to follow or to restore")
	}
	r.tls, r.auth = r.values["tls"].(map[string]any)["enabled"] == true, r.values["auth"].(map[string]any)["enabled"] == true
	r.data = map[string]any{"Values": r.values, "Chart": map[string]any{"AppVersion": version}, "Template": map[string]any{"BasePath": ""},
		"Release": map[string]any{"Name": cluster.Name, "Namespace": cluster.Namespace, "Service": operatorName}}
	var access string
	for name, into := range map[string]*string{"name": &r.name, "domain": &r.domain, "secret": &r.adminSecret, "tlsSecret": &r.tlsSecret, "access": &access} {
		var err error
		if *into, err = c.include("tidewater."+name, r.data); err != nil {
			return nil, renderError(err)
		}
	}
	return r, json.Unmarshal([]byte(access), &r.access)
}

// merge adds a user's values to the defaults. Unlike Helm, it refuses misspelled keys.
func merge(into, from map[string]any, path string) error {
	closed := len(into) > 0 && !strings.HasPrefix(path, "spec.values.settings") && !strings.HasPrefix(path, "spec.values.resources")
	for _, key := range slices.Sorted(maps.Keys(from)) {
		old, known := into[key]
		if closed && !known {
			return invalid("%s.%s: unknown key: want one of %s", path, key, strings.Join(slices.Sorted(maps.Keys(into)), ", "))
		}
		inner, wantMap := old.(map[string]any)
		given, isMap := from[key].(map[string]any)
		_, wantBool := old.(bool)
		_, isBool := from[key].(bool)
		switch {
		case wantMap && !isMap:
			return invalid("%s.%s: want a map", path, key)
		case wantBool && !isBool:
			return invalid("%s.%s: want true or false", path, key)
		case wantMap:
			if err := merge(inner, given, path+"."+key); err != nil {
				return err
			}
		default:
			into[key] = from[key]
		}
	}
	return nil
}

// renderError returns the chart's own message without the position in its templates.
func renderError(err error) error {
	if refusal := (*conditionReason)(nil); errors.As(err, &refusal) {
		return refusal
	}
	return invalid("spec.values: compare them with the chart's values.yaml: %v", err)
}

// render returns the objects of a cluster with that many brokers.
func (r *release) render(brokers int) (objects []*unstructured.Unstructured, err error) {
	r.values["brokers"] = brokers
	for _, file := range r.chart.files {
		text, err := r.chart.include(file, r.data)
		if err != nil {
			return nil, renderError(err)
		}
		more, err := decodeObjects(text)
		if err != nil {
			return nil, renderError(fmt.Errorf("%s: %w", file, err))
		}
		objects = append(objects, more...)
	}
	for _, o := range objects {
		if !r.expects(o) {
			return nil, invalid("spec.values: they make the unexpected %s %s: remove line breaks from them", o.GetKind(), o.GetName())
		}
	}
	return objects, nil
}

// expects reports whether the chart makes such an object. The chart checks the values that it
// pastes into YAML. If it misses one, a Cluster must still not get another account's rights.
func (r *release) expects(o *unstructured.Unstructured) bool {
	switch name := o.GetName(); o.GetKind() {
	case "StatefulSet":
		account, _, _ := unstructured.NestedString(o.Object, "spec", "template", "spec", "serviceAccountName")
		return name == r.name && account == r.name
	case "Secret":
		return name == r.adminSecret && o.Object["type"] == nil
	case "ConfigMap":
		return regexp.MustCompile("^" + regexp.QuoteMeta(r.name) + "-[0-9a-f]{10}$").MatchString(name)
	case "ServiceAccount", "PodDisruptionBudget", "NetworkPolicy":
		return name == r.name
	case "Service", "Certificate", "Issuer":
		return strings.HasPrefix(name, r.name)
	}
	return false
}

func decodeObjects(text string) (objects []*unstructured.Unstructured, err error) {
	for all := documents.NewYAMLReader(bufio.NewReader(strings.NewReader(text))); ; {
		document, err := all.Read()
		if errors.Is(err, io.EOF) {
			return objects, nil
		}
		if err == nil {
			document, err = yaml.YAMLToJSON(document)
		}
		if err == nil && string(document) != "null" {
			objects = append(objects, &unstructured.Unstructured{})
			err = json.Unmarshal(document, objects[len(objects)-1])
		}
		if err != nil {
			return nil, err
		}
	}
}

func (r *release) pod(broker int) string   { return fmt.Sprint(r.name, "-", broker) }
func (r *release) claim(broker int) string { return "data-" + r.pod(broker) }
func (r *release) host(broker int) string  { return r.pod(broker) + "." + r.domain }
