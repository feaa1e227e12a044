package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/catalog/tablefs"
	"tidewater/internal/devenv/s3"
)

// withServices configures a cluster of one broker with a bucket, a catalog and a registry.
func withServices(t *testing.T) *brokers {
	bs := newBrokers(t, 1, 1)
	k := bs.keys[0]
	delete(k, "rpc-addr")
	delete(k, "seeds")
	k["bucket"], k["catalog-addr"], k["registry-addr"] = "file://"+t.TempDir(), bs.host+".1:8181", bs.host+".1:8081"
	return bs
}

func (bs *brokers) file(name, text string) string {
	path := filepath.Join(bs.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		bs.t.Fatal(err)
	}
	return path
}

// printsSoon repeats a command until it succeeds and prints a text.
func printsSoon(t *testing.T, want string, args ...string) {
	t.Helper()
	until(t, fmt.Sprintf("%q prints %q", args, want), func() error {
		if out, bad, err := cli(t, "", args...); err != nil || !strings.Contains(out+bad, want) {
			return errors.New(out + bad)
		}
		return nil
	})
}

// mapPort forwards the connections of one address to another, as Docker does.
func mapPort(t *testing.T, from, to string) {
	l, err := net.Listen("tcp", from)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	pass := func(dst, src net.Conn) { _, _ = io.Copy(dst, src); dst.Close() }
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			if out, err := net.Dial("tcp", to); err == nil {
				go pass(out, in)
				go pass(in, out)
			}
		}
	}()
}

// Two clusters have a topic of the same name, and one has a read replica. Each command reaches the
// cluster that its Kafka address names.
func TestOneAddressNamesACluster(t *testing.T) {
	t.Parallel()
	a, b, replica := withServices(t), withServices(t), withServices(t)
	b.keys[0]["registry-addr"] = ""
	for i, bs := range []*brokers{a, b} {
		bs.start(0)
		must(t, "", "topic", "create", "orders", "--table", bs.kafka())
		must(t, "", "topic", "create", "old", "--tiered", bs.kafka())
		must(t, fmt.Sprintf(`{"site":%d}`, i), "produce", "orders", bs.kafka())
		printsSoon(t, fmt.Sprintf(`{"site":%d}`, i), "sql", "select site from orders", "-ojson", bs.kafka())
		must(t, "", "verify", "orders", bs.kafka())
	}
	must(t, "", "schema", "add", "s", a.file("s.avsc", `"int"`), a.kafka())
	refused(t, []string{"schema", "list", b.kafka()}, "registry-addr")

	refused(t, []string{"topic", "unmount", "old", "-b", "127.0.0.1:1"}, "no broker answers at 127.0.0.1:1", "--admin")
	refused(t, []string{"topic", "unmount", "old", b.kafka(), a.admin()}, "two clusters")
	printsSoon(t, "incarnation 1, at "+b.host, "topic", "unmount", "old", b.kafka())
	refused(t, []string{"topic", "describe", "old", b.kafka()})
	printsSoon(t, "incarnation 1, at "+a.host, "topic", "delete", "old", a.kafka())
	must(t, "", "cluster", "status", "-b", "127.0.0.1:1", a.admin()) // the Kafka port is down

	replica.keys[0]["bucket"] = a.keys[0]["bucket"]
	start(t, replica.dir, "replica", "--config", replica.config(0))
	printsSoon(t, `{"site":0}`, "sql", "select site from orders", "-ojson", replica.kafka())
	printsSoon(t, "int", "schema", "show", "s", replica.kafka())
	printsSoon(t, "read replica of cluster", "cluster", "status", replica.kafka())
	refused(t, []string{"cluster", "status", replica.kafka(), a.admin()}, "two clusters")
	must(t, "", "replica", "promote", replica.kafka())
	refused(t, []string{"cluster", "status", replica.kafka(), a.admin()}, "two clusters", "incarnation 2")
}

// A broker in a container advertises an address at which this machine has another cluster.
func TestAdvertisedAddressOfAnotherClusterIsRefused(t *testing.T) {
	t.Parallel()
	local, boxed := withServices(t), withServices(t)
	boxed.keys[0]["kafka-advertised"] = local.keys[0]["kafka-addr"]
	local.start(0)
	boxed.start(0)
	mapped := boxed.host + ".9:9092"
	mapPort(t, mapped, boxed.host+".1:9092")
	must(t, "", "topic", "create", "orders", local.kafka())
	for _, line := range []string{"topic delete orders", "topic alter orders --set retention.ms=1", "produce orders"} {
		refused(t, strings.Fields(line+" -b "+mapped), "kafka-advertised")
	}
	must(t, "", "topic", "describe", "orders", local.kafka())
	must(t, "", "cluster", "status", "-b", mapped)
}

// One CA and a super user's login open all ports. Other users get no new right.
func TestOneLoginForAllPorts(t *testing.T) {
	t.Parallel()
	store, err := s3.Open(s3.Config{Dir: t.TempDir(), Addr: "127.0.0.1:0", NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	bs := withServices(t)
	must(t, "", "cert", "--dir", bs.dir, bs.host+".1")
	k, cert := bs.keys[0], filepath.Join(bs.dir, bs.host+".1")
	k["bucket"] = fmt.Sprintf("s3://%s?endpoint=%s&region=%s", s3.Bucket, store.Endpoint(), s3.Region)
	k["bucket-access-key"], k["bucket-secret-key"] = store.AccessKey(), store.SecretKey()
	k["kafka-cert"], k["kafka-key"], k["admin-cert"], k["admin-key"] = cert+".pem", cert+".key", cert+".pem", cert+".key"
	k["kafka-security"], k["authorization"], k["super-users"] = "SASL_SSL", true, "User:root"
	k["sasl-users-file"], k["admin-token-file"] = bs.file("users", "root:secret\nann:secret\n"), bs.file("token", "the-token-of-this-cluster")
	bs.start(0)
	ca, password := "--tls-ca="+filepath.Join(bs.dir, "ca.pem"), "--password-file="+bs.file("password", "secret")
	as := func(user string, args ...string) []string {
		return slices.Concat(args, []string{bs.kafka(), ca, password, "--user", user})
	}
	must(t, "", as("root", "topic", "create", "orders", "--table")...)
	must(t, `{"id":7}`, as("root", "produce", "orders")...)
	must(t, "", as("root", "acl", "allow", "User:ann", "--operation", "read", "--topic", "orders")...)
	must(t, "", as("root", "schema", "list")...)
	printsSoon(t, `{"id":7}`, as("root", "sql", "select id from orders", "-ojson")...)
	signsOnlyReads(t, as("root"), store.Endpoint())
	must(t, "", as("root", "table", "expire", "orders")...)
	printsSoon(t, "User:root", as("root", "audit", "--action", "table")...)
	must(t, "", "cluster", "brokers", bs.admin(), ca, password, "--user=root")

	refused(t, []string{"cluster", "brokers", bs.admin(), ca, "--user=root", "--password-file", bs.file("wrong", "guess")}, "password")
	refused(t, []string{"cluster", "brokers", bs.admin(), "--tls"}, "--tls-ca")
	refused(t, []string{"user", "create", "bob"}, "use 'tidewater user set'")
	refused(t, as("ann", "cluster", "status"), "User:ann", "super-users")
	refused(t, as("ann", "sql", "select id from orders"), "tidewater: cannot read table topics.orders", "catalog-credentials")
	refused(t, as("ann", "produce", "orders", "-f", bs.file("line", "x")),
		"User:ann needs the right Write on topic orders, and Create if", "a schema needs Read on topic _schemas", "CLUSTER_AUTHORIZATION_FAILED (")
	refused(t, as("ann", "topic", "delete", "orders"), "User:ann needs the right Delete on topic orders")
	refused(t, as("ann", "consume", "hidden", "--from=earliest"), "User:ann needs the right Read on topic hidden")

	bs.all[0].end(syscall.SIGKILL)
	k["admin-cert"], k["admin-key"] = "", ""
	bs.start(0)
	refused(t, as("root", "cluster", "brokers"), "has no TLS")
	refused(t, as("root", "cluster", "brokers", "--token-file", filepath.Join(bs.dir, "token")), "has no TLS")
}

// signsOnlyReads checks that a catalog without catalog-credentials lets a login write no file.
func signsOnlyReads(t *testing.T, login []string, store string) {
	c := &cobra.Command{RunE: func(c *cobra.Command, _ []string) error {
		client, err := openCatalog(c)
		if err != nil {
			return err
		}
		table, err := loadTable(c.Context(), client, "orders")
		if err != nil {
			return err
		}
		file := store + strings.TrimPrefix(table.Metadata.Location(), "s3:/") + "/data/x.parquet"
		_, err = rest.NewReader(client, func(signed *catalog.Table) (tablefs.FS, error) {
			if err := signed.Sign(httptest.NewRequest("DELETE", file, nil)); err == nil || !strings.Contains(err.Error(), "may only read") {
				t.Errorf("signature for a deletion: %v", err)
			}
			return tablefs.FS{}, signed.Sign(httptest.NewRequest("GET", file, nil))
		}).Files(table)
		return err
	}}
	addCatalog(c)
	c.SetArgs(login)
	if err := c.Execute(); err != nil {
		t.Error(err)
	}
}

// A command that is renamed must not drop out of these lists.
func TestListedCommandsExist(t *testing.T) {
	for _, name := range slices.Concat(destructive, slices.Collect(maps.Keys(neededRights))) {
		if c, _, err := rootCommand().Find(strings.Fields(name)); err != nil || subcommandOf(c) != name {
			t.Errorf("there is no command %q", name)
		}
	}
}

// The addresses do not come from the controller, so they are there when an operator needs them.
func TestAdminAddressIsFoundWithoutAController(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 3, 3)
	bs.keys[2]["registry-addr"] = bs.host + ".3:8081"
	bs.start(0, 1, 2)
	printsSoon(t, "", "schema", "list", bs.kafka(0)) // another broker has the registry
	bs.all[1].end(syscall.SIGKILL)
	bs.all[2].end(syscall.SIGKILL)
	if out, bad, _ := cli(t, "", "cluster", "status", bs.kafka(1, 0)); !strings.Contains(out, "seen by broker 1") {
		t.Errorf("status says\n%s%s", out, bad)
	}
}
