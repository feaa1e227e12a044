//go:build kubernetes

package kubernetes

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// After the loss of its namespace, the same Cluster waits for a restore, and founds no new cluster.
func TestOperatorWaitsAfterTheLossOfItsNamespace(t *testing.T) {
	c := withOperator(t, "lost")
	outside := &site{T: t, namespace: "lost-bucket"}
	outside.open()
	t.Cleanup(func() { _, _ = outside.tryKubectl("", "delete", "namespace", outside.namespace, "--wait=false") })
	values := "values: {" + outside.values(thisTag, "") + "}"
	restore := func(id string, incarnation int) {
		c.put("Cluster", "main", fmt.Sprintf("restore: {clusterID: %q, incarnation: %d, takeOver: true}, %s", id, incarnation, values))
		status := c.await("clusters/main", "Ready").Status
		c.check(unless(status.ClusterID == id && status.Incarnation == incarnation+1, "%+v", status))
	}

	c.step("install")
	c.put("Cluster", "main", values)
	id := c.await("clusters/main", "Ready").Status.ClusterID
	load := c.startShop()
	load.stop()
	time.Sleep(2 * time.Second) // a restore may lose that much

	c.step("lose the namespace, and apply the same Cluster")
	c.loseNamespace()
	c.put("Cluster", "main", values)
	c.await("clusters/main", "VolumesLost", "cluster "+id+" at incarnation 1")
	time.Sleep(15 * time.Second) // the founder starts again
	c.await("clusters/main", "VolumesLost", "cluster "+id+" at incarnation 1,")
	for _, pod := range c.pods() {
		c.check(unless(!pod.isReady(), "%s is ready", pod.Metadata.Name))
	}

	c.step("add a restore to it")
	restore(id, 1)
	load.verify(c.read("orders", "shop", "first"), time.Now())

	c.step("lose the namespace again, and apply a new Cluster with a restore")
	c.loseNamespace()
	restore(id, 2)
	load.verify(c.read("orders", "shop", "first"), time.Now())
	c.check(c.produce("orders", "shop", "first", 10))
	c.step("done")
}

// open creates the namespace, with a store and the Secrets for it.
func (s *site) open() {
	s.kubectl("create", "namespace", s.namespace)
	s.kubectl("label", "namespace", s.namespace, "pod-security.kubernetes.io/enforce=restricted")
	s.until("the namespace has its account", func() error { return get(s.path("serviceaccounts/default"), new(any)) })
	s.apply(store)
	s.kubectl("wait", "--for=condition=Ready", "pod/store", "--timeout=3m")
}

// loseNamespace deletes the namespace, and creates it again with the operator and the same keys.
func (c cluster) loseNamespace() {
	var certificate strings.Builder
	for _, key := range []string{"ca.crt", "tls.crt", "tls.key"} {
		fmt.Fprintf(&certificate, "%s: %q, ", key, c.secret("tls", key))
	}
	c.kubectl("delete", "namespace", c.namespace, "--timeout=6m")
	c.open()
	c.apply("apiVersion: v1\nkind: Secret\nmetadata: {name: tls}\nstringData: {" + certificate.String() + "}")
	c.kubectl("apply", "-f", released("tidewater-operator_VERSION.yaml"))
}
