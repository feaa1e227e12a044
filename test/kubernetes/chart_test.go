//go:build kubernetes

package kubernetes

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
)

// helm runs Helm on the chart of the release.
func (c cluster) helm(action string, brokers int, tag string, more ...string) (string, error) {
	values := fmt.Sprintf(`{%s, brokers: %d, external: {domain: kafka.example},
  keyFiles: {policy-key-file: {secret: keys}, sasl-kerberos-keytab: {secret: kerberos, key: brokers.keytab}}}`,
		c.values(tag, "sasl-mechanisms: [SCRAM-SHA-512, GSSAPI]"), brokers)
	return run(values, "helm", append([]string{action, c.name, released("tidewater-VERSION.tgz"), "--namespace", c.namespace, "--values=-"}, more...)...)
}

func (c cluster) rollback(revision string) (string, error) {
	return run("", "helm", "rollback", c.name, revision, "--namespace", c.namespace)
}

// createKeytab makes one keytab with the principals of five brokers.
func (c cluster) createKeytab() {
	keys := keytab.New()
	for id := range 5 {
		for _, host := range []string{c.host(id), c.pod(id) + ".kafka.example"} {
			c.check(keys.AddEntry("kafka/"+host, "EXAMPLE.COM", "password", time.Now(), 1, etypeID.AES256_CTS_HMAC_SHA1_96))
		}
	}
	text, err := keys.Marshal()
	file := filepath.Join(c.TempDir(), "brokers.keytab")
	c.check(errors.Join(err, os.WriteFile(file, text, 0o600)))
	c.kubectl("create", "secret", "generic", "kerberos", "--from-file="+file)
}

// refusedByHelm fails unless Helm has failed with all parts in its output, and has changed no pod.
func (c cluster) refusedByHelm(helm func() (string, error), parts ...string) {
	c.Helper()
	before, generation := c.pods(), c.kubectl("get", "statefulset", c.name, "-o", "jsonpath={.metadata.generation}")
	out, err := helm()
	c.check(unless(err != nil, "Helm has accepted the change: %s", out))
	c.check(has(out, append(parts, "--no-hooks")...))
	c.check(unless(len(c.replaced(before)) == 0, "the pods %v were replaced", c.replaced(before)))
	c.check(unless(generation == c.kubectl("get", "statefulset", c.name, "-o", "jsonpath={.metadata.generation}"), "the StatefulSet has changed"))
}

func basic(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

// The chart installs, upgrades, grows and shrinks a cluster under load, and refuses unsafe changes.
func TestChart(t *testing.T) {
	c := cluster{newSite(t, "chart", "tidewater"), "tidewater"}
	c.step("install")
	c.createKeytab()
	c.must(c.helm("install", 3, thisTag, "--wait"))
	c.awaitPods(3, thisTag)
	password := c.password()
	c.exec("topic create orders -p 6 --table")
	load, watch := c.startLoad("orders", "admin", password), c.startWatch()
	load.flows()

	c.step("key files, the HTTP proxy, and a client outside")
	c.exec("topic create masked -c tidewater.policy.masks=email:hash")
	checks, _ := c.try(0, "check") // other checks fail, because the broker has its ports
	c.check(has(checks, "kafka/"+c.host(0)+"@EXAMPLE.COM"))
	var answer struct{ Offsets []struct{ Offset *int } }
	c.check(call(c.http, "POST", "https://"+c.service()+":8082/topics/masked", basic("admin", password), `{"records": [{"value": {"email": "a"}}]}`, &answer))
	c.check(unless(len(answer.Offsets) == 1 && answer.Offsets[0].Offset != nil, "the proxy answers %+v", answer))
	c.useFromOutside(3, 10, "orders", 6, "admin", password)
	maps := c.kubectl("get", "configmaps", "-o", "yaml")
	for _, secret := range []string{password, c.secret("tidewater-admin", "admin-token"), c.secret("keys", "metadata-keys"), "PRIVATE KEY"} {
		c.check(unless(has(maps, secret) != nil, "a ConfigMap has a secret"))
	}

	c.step("an upgrade and a rollback while a broker is cut off")
	reconnect := c.cutOff(0)
	c.refusedByHelm(func() (string, error) { return c.helm("upgrade", 3, nextTag) }, "broker 0 is offline")
	c.refusedByHelm(func() (string, error) { return c.rollback("1") }, "broker 0 is offline")
	reconnect()
	c.awaitPods(3, thisTag)
	c.must(c.rollback("1")) // the deployed revision, as the hook advises

	c.step("values that would cut the brokers off from each other")
	for _, value := range []string{"tls.existingSecret", "auth.existingSecret", "clusterDomain"} {
		_, err := c.helm("upgrade", 3, thisTag, "--no-hooks", "--set", value+"=other")
		c.check(has(fmt.Sprint(err), value+": the brokers run with", "--set override="))
	}

	c.step("upgrade")
	c.must(c.helm("upgrade", 3, nextTag))
	c.awaitPods(3, nextTag)
	c.check(unless(c.password() == password, "the upgrade has changed the password"))

	c.step("grow to 5, and try to shrink without a decommission")
	c.must(c.helm("upgrade", 5, nextTag))
	c.awaitPods(5, nextTag)
	c.exec("topic create wide -p 20")
	c.refusedByHelm(func() (string, error) { return c.helm("upgrade", 3, nextTag) }, "cluster decommission 3", "cluster decommission 4")
	c.refusedByHelm(func() (string, error) { return c.rollback("1") }, "cluster decommission 4")
	c.must(c.rollback("6")) // the deployed revision
	c.check(watch.result())

	// This also shows that the watch notices a lost majority.
	c.step("override the check, and repair the damage")
	load.outage(func() {
		c.must(c.helm("upgrade", 3, nextTag, "--no-hooks"))
		c.until("a majority is lost", func() error { return unless(watch.result() != nil, "none is") })
		watch.stop()
		c.must(c.helm("upgrade", 5, nextTag, "--no-hooks"))
		c.awaitPods(5, nextTag)
	})

	c.step("decommission, and shrink to 3")
	watch = c.startWatch()
	c.exec("cluster decommission 4")
	c.exec("cluster decommission 3")
	c.must(c.helm("upgrade", 3, nextTag))
	c.awaitPods(3, nextTag)
	load.flows()
	c.check(watch.result())

	c.step("install again, with fewer brokers than claims")
	load.stop()
	watch.stop()
	c.must(run("", "helm", "uninstall", c.name, "--namespace", c.namespace))
	c.until("the pods are gone", func() error { return unless(len(c.pods()) == 0, "%d are left", len(c.pods())) })
	refusal, _ := c.helm("install", 3, nextTag)
	c.check(has(refusal, "the claim data-tidewater-3 would get no broker", "--set override="))
	c.must(c.helm("install", 3, nextTag, "--set", regexp.MustCompile(`override=unsafe-\w+`).FindString(refusal)))
	c.awaitPods(3, nextTag)

	c.step("compare the log and the table with the acks")
	load.verify(c.read("orders", "admin", password), time.Now())
	c.tableHas("orders", load.count())
	c.step("done")
}

// tableHas waits until a topic's table has the rows of that many records of a load.
func (c cluster) tableHas(topic string, rows int) {
	c.Helper()
	c.until("the table has all rows", func() error {
		out, err := c.tryKubectl("", "exec", c.pod(0), "--", "/tidewater", "sql", "-o", "json", "select count(*) as c from "+topic+" where n >= 0")
		return errors.Join(err, has(out, fmt.Sprintf(`"c":%d}`, rows)))
	})
}
