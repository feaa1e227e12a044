// Package test checks the Helm chart without Kubernetes. It is a module of its own, so that the
// product does not depend on Kubernetes' libraries. test/e2e/helm runs it.
package test

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os/exec"
	"strings"
	"testing"

	certs "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	network "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/yaml"
)

const namespace = "streams"

// chart has the rendered objects by KIND/NAME.
type chart map[string]runtime.Object

func helm(values string) ([]byte, error) {
	c := exec.Command("helm", "template", "tidewater", "../tidewater", "--namespace", namespace, "--kube-version", "1.35.0", "--values", "-")
	var said bytes.Buffer
	c.Stdin, c.Stderr = strings.NewReader(values), &said
	out, err := c.Output()
	if err != nil {
		return nil, errors.Join(err, errors.New(said.String()))
	}
	return out, nil
}

const image = "image: {repository: registry.example/tidewater}\n"

// decode fails on unknown kinds, unknown or repeated fields, and values of a wrong type.
func decode(text []byte) (chart, error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(core.AddToScheme(scheme), apps.AddToScheme(scheme), batch.AddToScheme(scheme), policy.AddToScheme(scheme),
		network.AddToScheme(scheme), certs.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	strict := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	all := chart{}
	for documents := yaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(text))); ; {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		object, kind, err := strict.Decode(document, nil, nil)
		if err != nil {
			return nil, errors.Join(err, errors.New(string(document)))
		}
		all[kind.Kind+"/"+object.(meta.Object).GetName()] = object
	}
}

func render(t *testing.T, values string) chart {
	t.Helper()
	text, err := helm(image + values)
	if err != nil {
		t.Fatal(err)
	}
	all, err := decode(text)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func (c chart) brokers() *apps.StatefulSet { return c["StatefulSet/tidewater"].(*apps.StatefulSet) }

const everyValue = `
brokers: 5
bucket: s3://logs?region=eu-west-1
serviceAccount: {annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::1:role/tidewater"}}
podLabels: {azure.workload.identity/use: true}
podAnnotations: {port: 9644}
envFrom: [{secretRef: {name: bucket}}]
tls: {issuerRef: {name: company, kind: ClusterIssuer}}
auth: {existingSecret: admin, metadataKeySecret: keys}
external: {domain: kafka.example, port: 443, annotations: {lb: internal}, sourceRanges: [192.0.2.0/24]}
keyFiles: {policy-key-file: {secret: keys}, sasl-kerberos-keytab: {secret: kerberos, key: brokers.keytab}}
zones: {whenUnsatisfiable: ScheduleAnyway}
networkPolicy: {clients: [{ipBlock: {cidr: 10.0.0.0/8}}]}
oneBrokerPerNode: false
nodeSelector: {disk: ssd}
tolerations: [{key: brokers, operator: Exists}]
storage: {size: 1Ti, className: fast}
settings: {cache-bytes: 10737418240, super-users: ["User:ops"]}
`

func TestObjectsAreValidAndFitTogether(t *testing.T) {
	for name, c := range map[string]struct {
		values  string
		objects int
	}{"defaults": {"", 13}, "open": {"tls: {enabled: false}\nauth: {enabled: false}", 9}, "every value": {everyValue, 14}} {
		t.Run(name, func(t *testing.T) {
			all := render(t, c.values)
			if len(all) != c.objects {
				t.Errorf("%d objects, want %d", len(all), c.objects)
			}
			set := all.brokers().Spec
			peers, budget := all["Service/"+set.ServiceName].(*core.Service).Spec, all["PodDisruptionBudget/tidewater"].(*policy.PodDisruptionBudget).Spec
			if set.PodManagementPolicy != apps.ParallelPodManagement || !peers.PublishNotReadyAddresses || peers.ClusterIP != core.ClusterIPNone {
				t.Error("brokers cannot find each other before they are ready")
			}
			if budget.MaxUnavailable.IntValue() != 1 {
				t.Errorf("%s brokers may be away at once", budget.MaxUnavailable)
			}
			for _, selector := range []labels.Set{set.Selector.MatchLabels, peers.Selector, budget.Selector.MatchLabels,
				all["Service/tidewater"].(*core.Service).Spec.Selector, set.Template.Spec.TopologySpreadConstraints[0].LabelSelector.MatchLabels} {
				if len(selector) == 0 || !selector.AsSelector().Matches(labels.Set(set.Template.Labels)) {
					t.Errorf("%v does not select the brokers", selector)
				}
			}
			account := all["ServiceAccount/"+set.Template.Spec.ServiceAccountName].(*core.ServiceAccount)
			if c.values == everyValue && (len(account.Annotations) != 1 || set.Template.Labels["azure.workload.identity/use"] != "true") {
				t.Error("the pods have no workload identity")
			}
		})
	}
}

func TestMisspelledFieldIsFound(t *testing.T) {
	text, err := helm(image)
	if err != nil {
		t.Fatal(err)
	}
	for _, field := range []string{"preStop:", "dnsNames:"} {
		if _, err := decode(bytes.Replace(text, []byte(field), bytes.ToLower([]byte(field)), 1)); err == nil {
			t.Errorf("%s is accepted in lower case", field)
		}
	}
}

func TestWrongValuesAreRefused(t *testing.T) {
	for values, want := range map[string]string{
		"":                               "image.repository: set it",
		image + "brokers: 2":             "want 3 or more",
		image + "tls: {enabled: false}":  "auth.enabled needs tls.enabled",
		image + "settings: {seeds: [a]}": "the chart sets this key",
		image + "settings: {bucket-secret-key: a}":                         "must not have secrets",
		image + "settings: {console-oidc-client-secret: a}":                "must not have secrets",
		image + "settings: {kafka-properties: {ssl.key.password: a}}":      "must not have secrets",
		image + "settings: {kafka-properties: 'a=1,sasl.jaas.config=b'}":   "must not have secrets",
		image + "settings: {connect-clusters: ['a=https://me:pw@host']}":   "must not have secrets",
		image + "bucket: 's3://key:secret@logs'":                           "must not have secrets",
		image + "bucket: 'abfss://logs@a.dfs.core.windows.net?sv=1&sig=a'": "must not have secrets",
		image + "keyFiles: {memory: {secret: a}}":                          "want a setting that names a file",
		image + "keyFiles: {policy-key-file: {key: a}}":                    "name the Secret",
		image + "external: {domain: a, type: NodePort}":                    "want LoadBalancer or ClusterIP",
		image + "external: {domain: a}\nauth: {enabled: false}":            "needs auth.enabled",
		image + "keyFiles: {metadata-key-file: {secret: a}}":               "use the values auth and tls",
		image + `storage: {size: "1Gi\n---\nkind: Job"}`:                   "storage.size: want only letters",
		"image: {repository: r, tag: 1.10}":                                "write it in quotes",
	} {
		if _, err := helm(values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", values, err, want)
		}
	}
}

// Changed settings restart the brokers, and more brokers do not.
func TestOnlyChangesRestartBrokers(t *testing.T) {
	template := func(values string) string { return render(t, values).brokers().Spec.Template.String() }
	if before := template(""); before != template("brokers: 4") || before == template("settings: {memory: 1GiB}") {
		t.Error("the template of the pods changes with their number, or not with their settings")
	}
}

// Helm neither changes nor deletes the settings of a pod that runs.
func TestOldPodsKeepTheirSettings(t *testing.T) {
	old, next := render(t, ""), render(t, "settings: {no-such-setting: 1}")
	name := "ConfigMap/" + old.brokers().Spec.Template.Spec.Volumes[0].ConfigMap.Name
	if next[name] != nil || old[name].(*core.ConfigMap).Annotations["helm.sh/resource-policy"] != "keep" {
		t.Errorf("an upgrade changes or deletes the %s", name)
	}
}

// Files can be mounted, numbers keep their digits, and a list may be one text.
func TestValuesArriveAsTheyWereWritten(t *testing.T) {
	text, err := helm(`
image: {repository: registry.example/tidewater, tag: 20261226}
podLabels: {build: 20261226}
env: [{name: SSL_CERT_DIR, value: /etc/company}]
extraVolumes: [{name: company, configMap: {name: company-ca}}]
extraVolumeMounts: [{name: company, mountPath: /etc/company, readOnly: true}]
settings: {http-hosts: "console.example, other.example", super-users: "User:ops", console-oidc-client-secret-file: /etc/company/secret}
`)
	if err != nil {
		t.Fatal(err)
	}
	all, err := decode(text)
	if err != nil {
		t.Fatal(err)
	}
	pod := all.brokers().Spec.Template
	c, volumes := pod.Spec.Containers[0], pod.Spec.Volumes
	if c.Image != "registry.example/tidewater:20261226" || pod.Labels["build"] != "20261226" {
		t.Errorf("image %s, labels %v", c.Image, pod.Labels)
	}
	if c.Env[len(c.Env)-1].Name != "SSL_CERT_DIR" || c.VolumeMounts[len(c.VolumeMounts)-1].MountPath != "/etc/company" ||
		volumes[len(volumes)-1].Name != "company" {
		t.Errorf("variables %v, mounts %v, volumes %v", c.Env, c.VolumeMounts, volumes)
	}
	settings := all["ConfigMap/"+volumes[0].ConfigMap.Name].(*core.ConfigMap).Data["tidewater.yaml"]
	if !strings.Contains(settings, "- console.example\n- other.example\n") || !strings.Contains(settings, "- User:admin\n- User:ops") {
		t.Errorf("settings:\n%s", settings)
	}
}

// The policy has each port of the brokers once, and opens that between brokers only to them.
func TestNetworkPolicyHasEveryPort(t *testing.T) {
	all := render(t, everyValue)
	pod, peers := all.brokers().Spec.Template, map[int32][][]network.NetworkPolicyPeer{}
	for _, rule := range all["NetworkPolicy/tidewater"].(*network.NetworkPolicy).Spec.Ingress {
		for _, p := range rule.Ports {
			peers[p.Port.IntVal] = append(peers[p.Port.IntVal], rule.From)
		}
	}
	for _, p := range pod.Spec.Containers[0].Ports {
		switch rules := peers[p.ContainerPort]; {
		case len(rules) != 1 || (len(rules[0]) == 0) != (p.Name == "external"),
			p.Name == "rpc" && (len(rules[0]) != 1 || !labels.Equals(rules[0][0].PodSelector.MatchLabels, all.brokers().Spec.Selector.MatchLabels)):
			t.Errorf("port %s is open to %v", p.Name, rules)
		}
	}
}
