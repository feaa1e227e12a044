//go:build kubernetes

package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var installKinds = sync.OnceValue(func() error {
	file := released("tidewater-operator_VERSION_crds.yaml")
	_, err := run("", "kubectl", "apply", "-f", file)
	_, waitErr := run("", "kubectl", "wait", "--for=condition=Established", "-f", file)
	return errors.Join(err, waitErr)
})

// withOperator returns the Cluster "main" of a new namespace with the operator. It is not applied.
func withOperator(t *testing.T, namespace string) cluster {
	s := newSite(t, namespace, "main-tidewater", "copy-tidewater")
	s.check(installKinds())
	s.kubectl("apply", "-f", released("tidewater-operator_VERSION.yaml"))
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := s.tryKubectl("", "get", "tidewater")
			t.Log("\n" + out)
		}
	})
	return cluster{s, "main-tidewater"}
}

// put applies a resource of the operator. spec has the members of a YAML map.
func (s *site) put(kind, name, spec string) {
	s.Helper()
	s.apply(fmt.Sprintf("apiVersion: tidewater.dev/v1alpha1\nkind: %s\nmetadata: {name: %s}\nspec: {%s}", kind, name, spec))
}

// await waits until the newest version of a resource has the condition Ready with a reason, and
// with all parts in its message.
func (s *site) await(resource, reason string, parts ...string) (o object) {
	s.Helper()
	s.until(resource+" is "+reason, func() error {
		o = object{}
		err := get("/apis/tidewater.dev/v1alpha1/namespaces/"+s.namespace+"/"+resource, &o)
		for _, c := range o.Status.Conditions {
			if c.Type == "Ready" && c.ObservedGeneration == o.Metadata.Generation && c.Reason == reason {
				return has(c.Message, parts...)
			}
		}
		return errors.Join(err, fmt.Errorf("%+v", o.Status))
	})
	return o
}

func (s *site) awaitEvent(parts ...string) {
	s.Helper()
	s.until("an event", func() error {
		return has(s.kubectl("get", "events", "--field-selector=involvedObject.kind=Cluster"), parts...)
	})
}

func (c cluster) putMain(brokers int, tag, settings, more string) {
	c.Helper()
	c.put("Cluster", "main", fmt.Sprintf("brokers: %d, values: {%s, external: {domain: kafka.example}}, %s", brokers, c.values(tag, settings), more))
}

// change gives the Cluster the values of nextTag with a JSON merge patch, in one step.
func (c cluster) change(patch string) {
	c.Helper()
	plain := fmt.Sprintf("apiVersion: tidewater.dev/v1alpha1\nkind: Cluster\nmetadata: {name: main}\nspec: {values: {%s, external: {domain: kafka.example}}}",
		c.values(nextTag, ""))
	c.apply(c.must(c.tryKubectl(plain, "patch", "--local", "-f", "-", "-o", "yaml", "--type=merge", "-p", `{"spec": {"values": `+patch+`}}`)))
}

func (s *site) putPassword(password string) {
	s.apply("apiVersion: v1\nkind: Secret\nmetadata: {name: shop}\nstringData: {password: " + password + "}")
}

// startShop creates a table and a user through the operator, and starts a load as that user.
func (c cluster) startShop() *load {
	c.putPassword("first")
	c.put("Topic", "orders", "cluster: main, partitions: 6, replicas: 3, table: {}")
	c.put("User", "shop", "cluster: main, password: {secret: shop}, acls: [{resource: Topic, name: orders, operations: [Read, Write]}]")
	c.await("topics/orders", "Ready")
	c.await("users/shop", "Ready")
	c.until("the user can log in", func() error { return c.produce("orders", "shop", "first", 0) })
	load := c.startLoad("orders", "shop", "first")
	load.flows()
	return load
}

// produce writes that many records as a user. With 0, it only logs in and describes the topic.
func (c cluster) produce(topic, user, password string, records int) error {
	k := c.client(user, password, kgo.RequestRetries(0))
	defer k.Close()
	ctx, stop := context.WithTimeout(c.Context(), 20*time.Second)
	defer stop()
	topics, err := kadm.NewClient(k).ListTopics(ctx, topic)
	for err = errors.Join(err, topics.Error()); err == nil && records > 0; records-- {
		err = k.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(`{"n": -1}`)}).FirstErr()
	}
	return err
}

// killOperator ends the operator's process with SIGKILL.
func (s *site) killOperator() {
	s.Helper()
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		if line, _ := os.ReadFile(file); string(line) == "/operator\x00--namespace="+s.namespace+"\x00" {
			s.signal(filepath.Base(filepath.Dir(file)), syscall.SIGKILL)
			return
		}
	}
	s.Fatal("the operator does not run")
}

func (s *site) signal(pid string, signal syscall.Signal) {
	s.Helper()
	n, err := strconv.Atoi(pid)
	s.check(err)
	s.check(syscall.Kill(n, signal))
}

// crash ends a broker with SIGKILL, and waits until it is ready again in the same pod.
func (c cluster) crash(id int) {
	c.Helper()
	var before, now object
	c.check(get(c.path("pods/"+c.pod(id)), &before))
	c.signal(c.processes()[c.pod(id)], syscall.SIGKILL)
	c.until("the broker is back", func() error {
		now = object{}
		c.check(get(c.path("pods/"+c.pod(id)), &now))
		c.check(unless(now.Metadata.UID == before.Metadata.UID && now.Metadata.DeletionTimestamp == "", "pod %d was replaced", id))
		return unless(now.isReady() && !slices.Equal(now.Status.ContainerStatuses, before.Status.ContainerStatuses), "%+v", now.Status)
	})
}

// The operator rolls out changes, grows and shrinks under load. No partition loses its majority.
func TestOperatorChangesACluster(t *testing.T) {
	c := withOperator(t, "changes")
	c.step("install")
	c.putMain(3, thisTag, "", "")
	c.await("clusters/main", "Ready")
	load, watch := c.startShop(), c.startWatch()
	c.useFromOutside(3, 20, "orders", 6, "shop", "first")
	c.put("Topic", "alone", "cluster: main, partitions: 3, replicas: 1")
	c.await("topics/alone", "Ready")

	c.step("upgrade, and kill the operator while a broker is in maintenance")
	c.putMain(3, nextTag, "", "")
	c.await("clusters/main", "Restarting", "is in maintenance")
	c.killOperator()
	c.await("clusters/main", "Ready")
	c.awaitPods(3, nextTag)
	c.awaitEvent("fewer than three replicas", "alone-")

	c.step("values that would cut the operator off, or add an object")
	before := c.pods()
	for values, want := range map[string]string{
		`{"tls": {"existingSecret": "other"}}`:         "the brokers run with tls",
		`{"storage": {"size": "1Gi\n---\nkind: Job"}}`: "storage.size: want only letters",
	} {
		c.kubectl("patch", "cluster", "main", "--type=merge", "-p", `{"spec": {"values": `+values+`}}`)
		c.await("clusters/main", "Invalid", want)
		c.putMain(3, nextTag, "", "")
	}

	c.step("wrong values stop one broker, and the status says why")
	for values, want := range map[string]string{
		`{"image": {"tag": "v9"}}`:                        "cannot get the image registry.example/tidewater:v9",
		`{"auth": {"metadataKeySecret": "nowhere"}}`:      "needs the Secret nowhere",
		`{"envFrom": [{"secretRef": {"name": "never"}}]}`: `secret "never" not found`,
		`{"nodeSelector": {"disk": "none"}}`:              "fits on no node",
		`{"settings": {"no-such-setting": 1}}`:            `unknown key "no-such-setting"`,
	} {
		c.change(values)
		c.await("clusters/main", "BrokerFailed", "broker 2", want)
	}

	c.step("a broker that runs and never joins; the others crash or lose their pod, and come back as they were")
	c.change(`{"env": [{"name": "TIDEWATER_RPC_NAMES", "value": "nobody.example"}]}`)
	c.until("the broker runs", func() error {
		out, _ := c.tryKubectl("", "get", "pod", c.pod(2), "-o", "jsonpath={.spec.containers[0].env} {.status.phase}")
		return has(out, "nobody.example", "Running")
	})
	c.await("clusters/main", "Waiting", "broker 2 tries the new values")
	c.kubectl("delete", "configmap", c.name+"-state") // the operator must find the good values again
	time.Sleep(15 * time.Second)                      // five passes, in which nothing may happen
	c.await("clusters/main", "Waiting", "broker 2 tries the new values")
	c.check(watch.result())
	watch.stop()
	load.outage(func() {
		c.crash(0)
		c.kubectl("delete", "pod", c.pod(1), "--grace-period=5")
		c.until("broker 1 is back", func() error { pod := c.pods()[1]; return unless(pod.isReady(), "%+v", pod.Status) })
	})
	c.change(`{}`)
	c.await("clusters/main", "Ready")
	watch = c.startWatch()
	c.check(unless(slices.Equal(c.replaced(before), []int{1, 2}), "the pods %v were replaced", c.replaced(before)))

	c.step("change a setting while a broker is cut off")
	before = c.pods()
	c.cutOff(0)
	c.putMain(3, nextTag, "default-partitions: 2", "")
	c.until("a pod is replaced", func() error { return unless(len(c.replaced(before)) > 0, "none is") })
	c.check(unless(slices.Equal(c.replaced(before), []int{0}), "the pods %v were replaced first", c.replaced(before)))

	c.step("a cut that lasts stops the rollout")
	c.until("the second pod is ready", func() error {
		pod := c.pods()[2]
		return unless(pod.Metadata.UID != before[2].Metadata.UID && pod.isReady(), "%+v", pod.Status)
	})
	reconnect := c.cutOff(0)
	time.Sleep(40 * time.Second) // Kubernetes notices the cut after 15 seconds
	c.await("clusters/main", "Waiting", "broker 0")
	c.check(unless(slices.Equal(c.replaced(before), []int{0, 2}), "the pods %v were replaced", c.replaced(before)))
	reconnect()
	c.await("clusters/main", "Ready")
	c.awaitEvent("broker 0 is offline")
	c.exec("topic create two")
	c.says(0, "partition list two", "two    1")
	c.until("the old settings are gone", func() error {
		names := strings.Fields(c.kubectl("get", "configmaps", "-o", "name", "-l", "app.kubernetes.io/name=tidewater"))
		return unless(len(names) == 1, "%v", names)
	})

	load.flows()
	c.check(watch.result())
	load.stop()
	load.verify(c.read("orders", "shop", "first"), time.Now())
	c.tableHas("orders", load.count())
	c.step("done")
}

// The operator removes a broker only after its decommission, and a volume only on request. The
// cluster outlives the operator and its resource.
func TestOperatorResizesACluster(t *testing.T) {
	c := withOperator(t, "sizes")
	c.step("install, and grow to 5")
	c.putMain(3, thisTag, "", "")
	c.await("clusters/main", "Ready")
	load, watch, before := c.startShop(), c.startWatch(), c.pods()
	c.putMain(5, thisTag, "", "")
	c.await("clusters/main", "Ready")
	c.awaitPods(5, thisTag)
	c.exec("topic create wide -p 20")
	c.exec("topic create five -r 5")

	c.step("shrink to 3, which a topic with five replicas delays")
	c.putMain(3, thisTag, "", "")
	c.await("clusters/main", "DecommissionRefused", "topic five has 5 replicas")
	c.exec("topic delete five")
	c.await("clusters/main", "Ready")
	c.awaitPods(3, thisTag)
	c.kubectl("get", "pvc", "data-"+c.pod(3), "data-"+c.pod(4))
	c.check(unless(has(c.kubectl("get", "services"), c.pod(3)) != nil, "a Service of broker 3 is left"))

	c.step("undo a change by hand, and grow over an old volume")
	c.kubectl("patch", "pdb", c.name, "-p", `{"spec": {"maxUnavailable": 3}}`)
	c.until("the budget is 1", func() error { return has(c.kubectl("get", "pdb", c.name, "-o", "yaml"), "maxUnavailable: 1") })
	c.putMain(4, thisTag, "", "")
	c.await("clusters/main", "OldVolume", "data-"+c.pod(3))
	c.putMain(4, thisTag, "", "volumes: {whenDecommissioned: Delete}")
	c.await("clusters/main", "Ready")
	c.awaitPods(4, thisTag)

	c.step("a new Cluster says how to replace the orphans of its name, and keeps their pods")
	c.kubectl("delete", "clusters/main", "--cascade=orphan")
	c.putMain(4, thisTag, "", "volumes: {whenDecommissioned: Delete}")
	const remedy = "delete statefulsets,services,configmaps,serviceaccounts,poddisruptionbudgets,networkpolicies,jobs --cascade=orphan " +
		"-l app.kubernetes.io/managed-by=tidewater-operator,app.kubernetes.io/instance=main"
	c.await("clusters/main", "Orphans", remedy)
	c.kubectl(strings.Fields(remedy)...)
	c.await("clusters/main", "Ready")
	c.check(unless(len(c.replaced(before)) == 0, "the pods %v were replaced", c.replaced(before)))

	c.step("the cluster runs without the operator")
	c.kubectl("scale", "deployment/tidewater-operator", "--replicas=0")
	c.kubectl("delete", "pod", c.pod(1))
	c.awaitPods(4, thisTag)
	load.flows()
	c.check(watch.result())
	watch.stop()
	load.stop()
	c.kubectl("scale", "deployment/tidewater-operator", "--replicas=1")

	c.step("delete the Cluster, and create it again with fewer brokers")
	id, password := c.await("clusters/main", "Ready").Status.ClusterID, c.password()
	c.kubectl("delete", "cluster", "main")
	c.until("the pods are gone", func() error { return unless(len(c.pods()) == 0, "%d are left", len(c.pods())) })
	c.putMain(3, thisTag, "", "")
	c.check(unless(c.await("clusters/main", "Ready").Status.ClusterID == id && c.password() == password, "the cluster or its password is new"))
	c.awaitPods(3, thisTag)
	load.verify(c.read("orders", "shop", "first"), time.Now())

	c.step("the volumes outlive the StatefulSet, and go with the Cluster; delete the namespace")
	c.putMain(3, thisTag, "", fmt.Sprintf("clusterID: %q, volumes: {whenDeleted: Delete}", id))
	c.await("clusters/main", "Ready")
	claims := func() string {
		return c.kubectl("get", "pvc", "-o", "jsonpath={.items[*].metadata['uid','deletionTimestamp']}")
	}
	kept, before := claims(), c.pods()
	c.kubectl("delete", "statefulset", c.name)
	for id := range 3 {
		c.until("the pod is new", func() error {
			uid := c.pods()[id].Metadata.UID
			return unless(uid != "" && uid != before[id].Metadata.UID, "pod %d is not", id)
		})
	}
	c.check(unless(kept != "" && claims() == kept, "the claims were %s, and are %s", kept, claims()))
	c.kubectl("delete", "cluster", "main")
	c.kubectl("wait", "--for=delete", "pvc/data-"+c.pod(0), "--timeout=4m")
	c.kubectl("delete", "namespace", c.namespace, "--timeout=4m")
	c.step("done")
}

// The operator manages topics, users and schemas, runs a read replica, and restores a cluster.
func TestOperatorRestoresACluster(t *testing.T) {
	c := withOperator(t, "restores")
	const settings = `super-users: ["User:ops"]`
	c.step("install")
	c.putMain(3, thisTag, settings, "")
	id := c.await("clusters/main", "Ready").Status.ClusterID
	load := c.startShop()
	c.step("topics")
	c.changeTopics()
	c.step("schemas")
	c.changeSchemas()
	c.step("users")
	c.changeUsers()

	c.step("a read replica")
	replica, acked := cluster{c.site, "copy-tidewater"}, load.count()
	c.put("Cluster", "copy", "readReplica: {}, values: {"+c.values(thisTag, "")+"}")
	c.await("clusters/copy", "Ready")
	c.until("the replica has the records", func() error {
		n := len(replica.read("orders", "shop", "first"))
		return unless(n >= acked, "it has %d of %d", n, acked)
	})
	c.check(has(fmt.Sprint(replica.produce("orders", "shop", "first", 1)), "POLICY_VIOLATION"))
	c.kubectl("delete", "cluster", "copy")

	c.step("a broker that has lost its volume rejoins, also if the resource names a restore")
	restore := fmt.Sprintf("restore: {clusterID: %q, incarnation: 1, takeOver: true}", id)
	c.putMain(3, thisTag, settings, restore)
	c.await("clusters/main", "RestoreRefused")
	c.kubectl("delete", "pvc/data-"+c.pod(0), "pod/"+c.pod(0), "--wait=false")
	c.says(1, "cluster brokers", "offline")
	c.awaitPods(3, thisTag)
	c.putMain(3, thisTag, settings, "")
	c.check(unless(c.await("clusters/main", "Ready").Status.Incarnation == 1, "the cluster was restored"))

	c.step("kill all brokers, and delete their volumes")
	load.flows()
	killed := c.destroy()
	load.stop()
	c.await("clusters/main", "VolumesLost", id, "incarnation: 1")
	for id := range 3 {
		c.until("the broker waits", func() error {
			out, _ := c.tryKubectl("", "logs", c.pod(id))
			return has(out, "join-only is set")
		})
	}

	c.step("restore")
	c.putMain(3, thisTag, settings, restore)
	c.check(unless(c.await("clusters/main", "Ready").Status.Incarnation == 2, "the incarnation is not 2"))
	found := c.read("orders", "shop", "first")
	load.verify(found, killed.Add(-2*time.Second))
	c.tableHas("orders", len(found))

	c.step("without its state, the same resource founds no cluster and fences nobody")
	c.kubectl("delete", "configmap/copy-tidewater-state", "pvc/data-"+replica.pod(0), "pvc/data-"+replica.pod(1), "pvc/data-"+replica.pod(2))
	again := fmt.Sprintf("clusterID: %q, values: {%s}", id, c.values(thisTag, ""))
	c.put("Cluster", "copy", again)
	c.await("clusters/copy", "VolumesLost", "no broker starts")
	c.put("Cluster", "copy", restore+", "+again)
	c.await("clusters/copy", "RestoreFailed", "is at incarnation 2, not 1")
	c.check(unless(len(replica.pods()) == 0, "brokers have started without the restore"))
	c.check(c.produce("orders", "shop", "first", 10))
	c.says(0, "cluster status", "incarnation 2", "Problems    none")
	c.step("done")
}

// destroy ends all brokers at once, and deletes their volumes. It returns when they stopped.
func (c cluster) destroy() time.Time {
	processes, dirs := c.processes(), []string{}
	c.check(unless(len(processes) == 3, "the brokers' processes are %v", processes))
	for pod := range processes {
		var claim object
		c.check(get(c.path("persistentvolumeclaims/data-"+pod), &claim))
		dirs = append(dirs, filepath.Join(os.Getenv("WORK"), "volumes", claim.Spec.VolumeName, "data"))
	}
	// The kubelet restarts a killed broker at once. So the data must be gone before the kill.
	for _, pid := range processes {
		c.signal(pid, syscall.SIGSTOP)
	}
	stopped := time.Now()
	for _, dir := range dirs {
		c.check(os.Rename(dir, dir+"-lost"))
	}
	remove := []string{"delete", "--wait=false"}
	for pod, pid := range processes {
		c.signal(pid, syscall.SIGKILL)
		remove = append(remove, "pvc/data-"+pod, "pod/"+pod)
	}
	c.kubectl(remove...)
	return stopped
}

// gone waits until a command no longer prints a text.
func (c cluster) gone(line, text string) {
	c.Helper()
	c.until(text+" is gone", func() error {
		out, err := c.try(0, line)
		return errors.Join(err, unless(!strings.Contains(out, text), "%s", out))
	})
}

func (c cluster) changeTopics() {
	c.put("Topic", "clicks", `cluster: main, name: web.clicks, partitions: 2, replicas: 1, properties: {retention.ms: "7654321"}`)
	c.await("topics/clicks", "Ready")
	c.says(0, "topic describe web.clicks", "7654321")
	c.exec("topic alter web.clicks --set segment.ms=1234567")
	c.put("Topic", "clicks", `cluster: main, name: web.clicks, partitions: 3, replicas: 3, properties: {retention.bytes: "98989898"}`)
	c.await("topics/clicks", "Ready")
	c.says(0, "topic describe web.clicks", "98989898", "1234567")
	c.gone("topic describe web.clicks", "7654321")
	c.until("three partitions have three replicas", func() error {
		var all []partition
		err := call(c.http, "GET", "https://"+c.host(0)+":9644/v1/partitions?topic=web.clicks", "Bearer "+c.secret(c.name+"-admin", "admin-token"), "", &all)
		return errors.Join(err, unless(len(all) == 3 && !slices.ContainsFunc(all, func(p partition) bool { return len(p.Replicas) != 3 }), "%v", all))
	})
	for name, x := range map[string][3]string{
		"again":     {"cluster: main, name: web.clicks, whenDeleted: Delete", "NameInUse", "clicks owns"},
		"offsets":   {"cluster: main, name: __consumer_offsets, whenDeleted: Delete", "Invalid", "belongs to the brokers"},
		"typo":      {`cluster: main, properties: {retention.ms: "soon"}`, "Refused", "retention.ms"},
		"elsewhere": {"cluster: other", "NoCluster", "no Cluster other"},
	} {
		c.put("Topic", name, x[0])
		c.await("topics/"+name, x[1], x[2])
		c.kubectl("delete", "topic", name)
	}
	c.put("Topic", "clicks", "cluster: main, name: web.clicks, partitions: 1")
	c.await("topics/clicks", "Invalid", "set 3 or more")
	c.kubectl("delete", "topic", "clicks")
	// The topic is still there. A new resource can delete it only if it adopts it.
	c.put("Topic", "clicks", "cluster: main, name: web.clicks, whenDeleted: Delete")
	c.await("topics/clicks", "Exists", "spec.adopt")
	c.kubectl("delete", "topic", "clicks")
	c.put("Topic", "clicks", "cluster: main, name: web.clicks, whenDeleted: Delete, adopt: true")
	c.await("topics/clicks", "Ready")
	c.says(0, "topic describe web.clicks", "1234567")
	c.kubectl("delete", "topic", "clicks")
	c.gone("topic list", "web.clicks")
}

func (c cluster) changeSchemas() {
	put := func(fields, more string) {
		c.put("Schema", "order", `cluster: main, name: orders-value, schema: '{"type": "record", "name": "Order", "fields": [`+fields+`]}', `+more)
	}
	const id, note = `{"name": "id", "type": "long"}`, `, {"name": "note", "type": "string"}`
	put(id, "")
	c.await("schemas/order", "Ready")
	put(id+note, "")
	c.await("schemas/order", "Invalid", "spec.compatibility")
	put(id+note, "compatibility: FORWARD")
	c.await("schemas/order", "Ready")
	c.kubectl("delete", "schema", "order")
	put(id, "whenDeleted: Delete")
	c.await("schemas/order", "Exists")
	c.kubectl("delete", "schema", "order")
	c.put("Schema", "other", `cluster: main, type: JSON, schema: '{"type": "object"}', whenDeleted: Delete`)
	c.await("schemas/other", "Ready")
	c.says(0, "schema list", "other")
	c.kubectl("delete", "schema", "other")
	c.gone("schema list", "other")
	c.says(0, "schema show orders-value", "note")
}

func (c cluster) changeUsers() {
	password := func(text string) {
		c.apply("apiVersion: v1\nkind: Secret\nmetadata: {name: ada}\nstringData: {word: " + text + "}")
	}
	const login = "cluster: main, password: {secret: ada, key: word}, "
	c.exec("role create readers")
	c.exec("role grant readers --operation describe --topic orders")
	c.put("User", "ada", login+"acls: [{resource: Group, name: ada., prefix: true, operations: [Read]}], quotas: {producer_byte_rate: 1000000}")
	c.await("users/ada", "Invalid", "spec.password", "must be in this namespace")
	password("one")
	c.await("users/ada", "Ready")
	c.says(0, "acl list", "ada.")
	c.until("ada has no right", func() error {
		return has(fmt.Sprint(c.produce("orders", "ada", "one", 0)), "TOPIC_AUTHORIZATION_FAILED")
	})
	c.hasQuotas("producer_byte_rate=1000000")

	password("two")
	c.put("User", "ada", login+"roles: [readers], quotas: {consumer_byte_rate: 2000000}")
	c.await("users/ada", "Ready")
	c.until("ada has her role and her new password", func() error { return c.produce("orders", "ada", "two", 0) })
	c.check(has(fmt.Sprint(c.produce("orders", "ada", "one", 0)), "SASL_AUTHENTICATION_FAILED"))
	c.gone("acl list", "ada.")
	c.hasQuotas("consumer_byte_rate=2000000")
	c.exec("role add-member readers grace")
	for name, reason := range map[string]string{"admin": "Invalid", "ops": "Invalid", "shop": "NameInUse", "grace": "Exists"} {
		c.put("User", "thief", login+"name: "+name)
		c.await("users/thief", reason, name)
		c.kubectl("delete", "user", "thief")
	}
	c.put("User", "thief", login+`acls: [{resource: User, name: "User:admin", operations: [CreateTokens]}]`)
	c.await("users/thief", "Invalid", "covers a super user")
	c.kubectl("delete", "user", "thief")

	// The ACLs follow the resource also without the Secret.
	c.kubectl("delete", "secret", "ada")
	c.put("User", "ada", login+"acls: [{resource: Group, name: leftover, operations: [Read]}], quotas: {consumer_byte_rate: 2000000}")
	c.await("users/ada", "Invalid", "spec.password")
	c.says(0, "acl list", "leftover", "User:grace")
	c.gone("role describe readers", "User:ada")

	c.kubectl("delete", "user", "ada")
	c.gone("user list", "ada")
	c.gone("acl list", "User:ada")
	c.hasQuotas("")
	c.check(c.produce("orders", "shop", "first", 0))
}

// hasQuotas waits until the cluster has exactly these quotas.
func (c cluster) hasQuotas(want string) {
	c.Helper()
	k := c.client("admin", c.password())
	defer k.Close()
	c.until("the quotas are "+want, func() error {
		described, err := kadm.NewClient(k).DescribeClientQuotas(c.Context(), false, nil)
		got := ""
		for _, entity := range described {
			for _, quota := range entity.Values {
				got += fmt.Sprintf("%s=%.0f", quota.Key, quota.Value)
			}
		}
		return errors.Join(err, unless(got == want, "they are %s", got))
	})
}
