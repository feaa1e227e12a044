//go:build kubernetes

package kubernetes

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// patience is far longer than any step takes on a busy machine.
const patience = 8 * time.Minute

// site is a Kubernetes namespace with a bucket and a certificate.
type site struct {
	*testing.T
	namespace string
	tls       *tls.Config
	http      *http.Client
}

var store = `
apiVersion: v1
kind: Pod
metadata: {name: store, labels: {app: store}}
spec:
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: store
      image: registry.example/tidewater:` + thisTag + `
      args: [s3, --data-dir=/data, "--addr=0.0.0.0:9000"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      readinessProbe: {tcpSocket: {port: 9000}, periodSeconds: 2}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: store}
spec: {selector: {app: store}, ports: [{port: 9000}]}
---
apiVersion: v1
kind: Secret
metadata: {name: bucket}
stringData:
  TIDEWATER_BUCKET_ACCESS_KEY: tidewater
  TIDEWATER_BUCKET_SECRET_KEY: tidewater
  AWS_ACCESS_KEY_ID: tidewater-readonly # for 'tidewater sql' in a pod
  AWS_SECRET_ACCESS_KEY: tidewater
---
apiVersion: v1
kind: Secret
metadata: {name: keys}
stringData:
  metadata-keys: MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=
  policy-key-file: OTg3NjU0MzIxMDk4NzY1NDMyMTA5ODc2NTQzMjEwOTg=
`

// newSite makes a namespace for clusters whose StatefulSets have these names.
func newSite(t *testing.T, namespace string, clusters ...string) *site {
	t.Parallel()
	s := &site{T: t, namespace: namespace}
	s.kubectl("create", "namespace", namespace)
	s.kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
	s.until("the namespace has its account", func() error { return get(s.path("serviceaccounts/default"), new(any)) })
	s.apply(store)
	names, dir := "DNS:localhost,DNS:*.kafka.example", t.TempDir()
	for _, name := range clusters {
		names += fmt.Sprintf(",DNS:*.%s-brokers.%s.svc.cluster.local,DNS:%[1]s.%s.svc.cluster.local", name, namespace)
	}
	request := "req -x509 -nodes -days 90 -newkey ec -pkeyopt ec_paramgen_curve:P-256 "
	s.must(run("", "openssl", strings.Fields(fmt.Sprintf(request+"-subj /CN=ca -keyout %s/ca.key -out %[1]s/ca.crt", dir))...))
	s.must(run("", "openssl", strings.Fields(fmt.Sprintf(request+"-subj /CN=broker -keyout %s/tls.key -out %[1]s/tls.crt -CA %[1]s/ca.crt "+
		"-CAkey %[1]s/ca.key -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth -addext subjectAltName=%s", dir, names))...))
	s.kubectl("create", "secret", "generic", "tls", "--from-file="+dir+"/ca.crt", "--from-file="+dir+"/tls.crt", "--from-file="+dir+"/tls.key")
	s.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	s.tls.RootCAs.AppendCertsFromPEM([]byte(s.secret("tls", "ca.crt")))
	s.http = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: s.tls.Clone()}}
	s.kubectl("wait", "--for=condition=Ready", "pod/store", "--timeout=3m")
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := s.tryKubectl("", "get", "pods,pvc,jobs")
			t.Log("\n" + out)
		}
		// The kubelet deletes the logs with the pods. None of this can fail the test any more.
		_, _ = run("", "sh", "-c", `mkdir "$LOGS/$0" && cp -r "$LOGS"/pods/"$0"_* "$LOGS/$0"`, namespace)
		_, _ = s.tryKubectl("", "delete", "namespace", namespace, "--wait=false")
	})
	return s
}

// values returns the chart's values for a cluster on this node, as the members of a YAML map.
func (s *site) values(tag, settings string) string {
	return fmt.Sprintf(`image: {repository: registry.example/tidewater, tag: %s}, oneBrokerPerNode: false, envFrom: [{secretRef: {name: bucket}}],
  bucket: "s3://tidewater?endpoint=http://store.%s.svc.cluster.local:9000&region=us-east-1", storage: {size: 1Gi, className: local},
  tls: {existingSecret: tls}, auth: {metadataKeySecret: keys}, resources: {requests: {cpu: 10m, memory: 64Mi}},
  settings: {memory: 128MiB, %s}`, tag, s.namespace, settings)
}

// step logs the begin of a step, with the time, by which the logs of pods can be read.
func (s *site) step(name string) {
	s.Helper()
	s.Logf("%s %s", time.Now().Format(time.TimeOnly), name)
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) must(out string, err error) string {
	s.Helper()
	s.check(err)
	return out
}

func (s *site) until(what string, ok func() error) {
	s.Helper()
	for end := time.Now().Add(patience); ; {
		begin := time.Now()
		if err := ok(); err == nil {
			return
		} else if time.Now().After(end) {
			s.Fatalf("never happened: %s: %v", what, err)
		}
		time.Sleep(time.Second + min(time.Since(begin), 2*time.Second)) // a command in a pod costs much CPU time
	}
}

// has returns an error unless text has all parts.
func has(text string, parts ...string) error {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Errorf("%q is not in: %s", part, text)
		}
	}
	return nil
}

func unless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// run returns all that a program prints.
func run(stdin, program string, args ...string) (string, error) {
	ctx, stop := context.WithTimeout(context.Background(), patience+time.Minute)
	defer stop()
	c := exec.CommandContext(ctx, program, args...)
	c.Stdin = strings.NewReader(stdin)
	out, err := c.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %v: %w: %s", program, args, err, out)
	}
	return string(out), err
}

func (s *site) tryKubectl(stdin string, args ...string) (string, error) {
	return run(stdin, "kubectl", append([]string{"--namespace", s.namespace}, args...)...)
}

func (s *site) kubectl(args ...string) string { s.Helper(); return s.must(s.tryKubectl("", args...)) }

func (s *site) apply(manifest string) { s.Helper(); s.must(s.tryKubectl(manifest, "apply", "-f", "-")) }

// thisTag is the version of the release. The node has the same image under nextTag, too.
var (
	thisTag = os.Getenv("VERSION")
	nextTag = thisTag + "-next"
)

// released returns the path of a file of the release.
func released(name string) string {
	return filepath.Join(os.Getenv("DIST"), strings.Replace(name, "VERSION", strings.TrimPrefix(thisTag, "v"), 1))
}

var apiClient = &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

// get reads from the API server. kubectl is too slow for polling.
func get(path string, into any) error {
	return call(apiClient, "GET", "https://127.0.0.1:6443"+path, "Bearer secret", "", into)
}

func call(c *http.Client, method, url, authorization, body string, into any) error {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", authorization)
	if body != "" {
		request.Header.Set("Content-Type", "application/vnd.kafka.json.v2+json")
	}
	response, err := c.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err = cmp.Or(err, unless(response.StatusCode == http.StatusOK, "%s: %s: %s", url, response.Status, text)); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

func (s *site) path(resource string) string {
	return "/api/v1/namespaces/" + s.namespace + "/" + resource
}

func (s *site) secret(name, key string) string {
	s.Helper()
	var secret struct{ Data map[string][]byte }
	s.check(get(s.path("secrets/"+name), &secret))
	return string(secret.Data[key])
}

// object has the fields of several kinds that the tests read.
type object struct {
	Metadata struct {
		Name, UID, DeletionTimestamp string
		Generation                   int
	}
	Spec struct {
		VolumeName string
		Containers []struct{ Image string }
	}
	Status struct {
		PodIP, ClusterID  string
		Incarnation       int
		ContainerStatuses []struct{ RestartCount int }
		Conditions        []struct {
			Type, Status, Reason, Message string
			ObservedGeneration            int
		}
	}
}

func (o *object) isReady() bool {
	for _, c := range o.Status.Conditions {
		if c.Type == "Ready" {
			return c.Status == "True" && o.Metadata.DeletionTimestamp == ""
		}
	}
	return false
}

// cluster is the brokers of one StatefulSet.
type cluster struct {
	*site
	name string
}

func (c cluster) pod(id int) string { return fmt.Sprint(c.name, "-", id) }

func (c cluster) host(id int) string {
	return fmt.Sprintf("%s.%s-brokers.%s.svc.cluster.local", c.pod(id), c.name, c.namespace)
}

// service is the name at which clients begin.
func (c cluster) service() string { return c.name + "." + c.namespace + ".svc.cluster.local" }

func (c cluster) password() string { return c.secret(c.name+"-admin", "admin-password") }

// pods returns the brokers' pods by id, and none if the API server does not answer.
func (c cluster) pods() map[int]object {
	var list struct{ Items []object }
	_ = get(c.path("pods?labelSelector=app.kubernetes.io/name%3Dtidewater"), &list)
	all := map[int]object{}
	for _, pod := range list.Items {
		var id int
		if _, err := fmt.Sscanf(pod.Metadata.Name, c.name+"-%d", &id); err == nil {
			all[id] = pod
		}
	}
	return all
}

// replaced returns the ids of the pods that are not those of before any more.
func (c cluster) replaced(before map[int]object) (ids []int) {
	now := c.pods()
	for id := range len(before) {
		if now[id].Metadata.UID != before[id].Metadata.UID || now[id].Metadata.DeletionTimestamp != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// awaitPods waits for exactly that many ready pods with the tag, whose brokers are all active.
func (c cluster) awaitPods(count int, tag string) {
	c.Helper()
	c.until(fmt.Sprint(count, " brokers run ", tag), func() error {
		pods := c.pods()
		for id, pod := range pods {
			if !pod.isReady() || !strings.HasSuffix(pod.Spec.Containers[0].Image, tag) {
				return fmt.Errorf("pod %d: %+v", id, pod)
			}
		}
		if len(pods) != count {
			return fmt.Errorf("%d pods", len(pods))
		}
		out, err := c.try(0, "cluster check")
		return cmp.Or(err, unless(strings.Count(out, " active ") == count, "%s", out))
	})
}

// try runs a command of tidewater in a broker's pod.
func (c cluster) try(id int, line string) (string, error) {
	return c.tryKubectl("", append([]string{"exec", c.pod(id), "--", "/tidewater"}, strings.Fields(line)...)...)
}

func (c cluster) exec(line string) string { c.Helper(); return c.must(c.try(0, line)) }

// says waits until a command succeeds and prints all parts.
func (c cluster) says(id int, line string, parts ...string) {
	c.Helper()
	c.until(line, func() error {
		out, err := c.try(id, line)
		return cmp.Or(err, has(out, parts...))
	})
}

// processes returns the ids of the processes of the cluster's brokers, by the name of their pod.
func (c cluster) processes() map[string]string {
	found := map[string]string{}
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		line, _ := os.ReadFile(dir + "/cmdline")
		env, _ := os.ReadFile(dir + "/environ")
		for id := range 5 {
			if string(line) == "/tidewater\x00broker\x00" && strings.Contains(string(env), "="+c.host(id)+":33145") {
				found[c.pod(id)] = filepath.Base(dir)
			}
		}
	}
	return found
}

// cutOff drops all packets of a broker's pod until it is replaced, or until the result is called.
func (c cluster) cutOff(id int) (reconnect func()) {
	c.Helper()
	eth := c.must(run("", "nsenter", "--net", "--target", c.processes()[c.pod(id)], "ip", "-o", "link", "show", "eth0"))
	var own, peer int
	_, err := fmt.Sscanf(eth, "%d: eth0@if%d", &own, &peer)
	link, linkErr := net.InterfaceByIndex(peer)
	c.check(errors.Join(err, linkErr))
	c.must(run("", "ip", "link", "set", link.Name, "down"))
	c.says((id+1)%3, "cluster brokers", "offline")
	return func() { c.must(run("", "ip", "link", "set", link.Name, "up")) }
}
