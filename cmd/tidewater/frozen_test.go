package main

import (
	"bytes"
	"encoding/base64"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.yaml.in/yaml/v3"

	"tidewater/internal/devenv/s3"
)

var freeze = flag.Bool("freeze", false, "write the frozen data of the release that the file VERSION names")

// frozenDir has the script, and a folder for each release with the two files below.
const (
	frozenDir      = "testdata/frozen"
	frozenArchive  = "data.tar.zst"
	frozenExpected = "expected.yaml"
)

// frozenScript is script.yaml, which explains its parts, or the expected contents of a release.
type frozenScript struct {
	Write     []frozenStep `yaml:",omitempty"`
	Questions []frozenStep
	Then      []frozenStep
	Absent    map[string]string `yaml:",omitempty"`
}

func readFrozenScript(t *testing.T, path ...string) (s frozenScript) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	noError(t, err)
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	noError(t, d.Decode(&s))
	return s
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// treeVersion is the release that this tree is, or will be.
func treeVersion(t *testing.T) string {
	text, err := os.ReadFile("../../VERSION")
	noError(t, err)
	return strings.TrimSpace(string(text))
}

// This build opens the data of each release in three ways. Clients get the answers that the release
// gave, and can go on working.
func TestFrozenData(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join(frozenDir, "*", frozenArchive))
	noError(t, err)
	for _, archive := range archives {
		for _, way := range []string{"directory", "restore", "replica"} {
			t.Run(filepath.Base(filepath.Dir(archive))+"/"+way, func(t *testing.T) {
				t.Parallel()
				expected := readFrozenScript(t, filepath.Dir(archive), frozenExpected)
				c := newFrozenCluster(t)
				unpackFrozen(t, archive, c.dir, way == "directory")
				c.serveBucket()
				if way == "restore" {
					c.do(frozenStep{Do: "restore --take-over --config " + c.config(0)})
				}
				c.keys[0]["replica"] = way == "replica"
				c.start(0)
				for _, s := range append(expected.Questions, expected.Then...) {
					if s.In == "" || strings.Contains(s.In, way) {
						c.do(s)
					}
				}
				c.all[0].Kill()
			})
		}
	}
}

// TestFreeze is `make freeze`. The answers come from the broker that wrote the data.
func TestFreeze(t *testing.T) {
	if !*freeze {
		t.Skip("needs -freeze")
	}
	version := treeVersion(t)
	if exec.Command("git", "rev-parse", "--verify", "refs/tags/v"+version).Run() == nil {
		t.Fatalf("%s is released, so its data must stay as it is: put the next version into the file VERSION", version)
	}
	script := readFrozenScript(t, frozenDir, "script.yaml")
	c := newFrozenCluster(t)
	c.serveBucket()
	source := newBrokers(t, 1, 1)
	c.values["SOURCE"] = source.keys[0]["kafka-addr"].(string)
	source.keys[0]["authorization"], source.keys[0]["super-users"] = true, "User:ANONYMOUS"
	delete(source.keys[0], "rpc-addr") // it would need certificates
	delete(source.keys[0], "seeds")
	source.start(0)
	must(t, "", "topic", "create", "mirrored", "-c", "retention.ms=-1", source.kafka())
	must(t, "", "acl", "allow", "User:copied", "--operation", "read", "--topic", "mirrored", source.kafka())
	source.fill("mirrored", 0, 3)
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.values["SOURCE"]))
	noError(t, err)
	defer cl.Close()
	offsets := kadm.Offsets{}
	offsets.AddOffset("mirrored", 0, 2, -1)
	noError(t, kadm.NewClient(cl).CommitAllOffsets(t.Context(), "copied", offsets))

	c.keys[0]["data-dir"], c.keys[0]["bucket"] = "replaced", c.bucketURL("before-move")
	c.start(0)
	for _, s := range script.Write {
		c.do(c.expand(s))
	}
	var expected frozenScript
	for _, s := range script.Questions {
		if s.Has == "" {
			t.Fatalf("%s: add 'has', or an empty answer would pass", s.Do)
		}
		s = c.expand(s)
		s.Answer, s.Has = c.do(s), ""
		expected.Questions = append(expected.Questions, s)
	}
	c.values["TIME"] = time.Now().UTC().Format(time.RFC3339)
	for _, s := range script.Then {
		expected.Then = append(expected.Then, c.expand(s))
	}
	c.awaitCuts()
	c.all[0].Kill()
	noError(t, c.store.Close())

	text, err := yaml.Marshal(expected)
	noError(t, err)
	archive, folder := packFrozen(t, c.dir), filepath.Join(frozenDir, version)
	noError(t, os.MkdirAll(folder, 0o755))
	noError(t, os.WriteFile(filepath.Join(folder, frozenArchive), archive, 0o644))
	noError(t, os.WriteFile(filepath.Join(folder, frozenExpected), append([]byte("# Written by `make freeze`.\n"), text...), 0o644))
}

// frozenCluster is one broker with logins and a bucket. A second one runs only during a promote.
type frozenCluster struct {
	*brokers
	store  *s3.Store
	values map[string]string // for $NAME in the script
}

// frozenPassword is that of all users.
const frozenPassword = "a frozen password"

func newFrozenCluster(t *testing.T) *frozenCluster {
	c := &frozenCluster{brokers: newBrokers(t, 2, 0), values: map[string]string{}}
	for name, text := range map[string]string{
		"keys": base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, 32)), "users": "admin:" + frozenPassword, "password": frozenPassword,
	} {
		noError(t, os.WriteFile(filepath.Join(c.dir, name), []byte(text+"\n"), 0o600))
	}
	const century = 100 * 365 * 24 * time.Hour // the data ages, and nothing in it may expire
	for i := range c.keys {
		host := fmt.Sprintf("%s.%d", c.host, i+1)
		c.keys[i] = map[string]any{
			"data-dir": "node", "memory": "1GiB", "group-initial-delay": "0s", "tail-every": "100ms",
			"kafka-addr": host + ":9092", "admin-addr": host + ":9644", "catalog-addr": host + ":8181", "registry-addr": host + ":8081",
			"kafka-security": "SASL_PLAINTEXT", "authorization": true, "super-users": "User:admin",
			"sasl-users-file": "users", "metadata-key-file": "keys", "policy-key-file": "keys",
			"delete-grace": century.String(), "delegation-token-expiry-time": century.String(), "delegation-token-max-lifetime": century.String(),
			"kafka-properties": fmt.Sprintf("log.retention.ms=-1,offsets.retention.minutes=%d", century/time.Minute),
		}
	}
	return c
}

// serveBucket uses S3, because the tables in a file:// bucket have absolute paths.
func (c *frozenCluster) serveBucket() {
	store, err := s3.Open(s3.Config{Dir: filepath.Join(c.dir, "bucket"), Addr: "127.0.0.1:0", NoSync: true})
	noError(c.t, err)
	c.t.Cleanup(func() { _ = store.Close() })
	c.store = store
	for _, k := range c.keys {
		k["bucket"] = c.bucketURL("frozen")
		k["bucket-access-key"], k["bucket-secret-key"] = store.AccessKey(), store.SecretKey()
		k["catalog-access-key"], k["catalog-secret-key"], k["catalog-share-bucket-key"] = "tidewater-readonly", "tidewater", true
	}
}

func (c *frozenCluster) bucketURL(prefix string) string {
	return fmt.Sprintf("s3://%s/%s?endpoint=%s&region=%s", s3.Bucket, prefix, c.store.Endpoint(), s3.Region)
}

// failOver replaces the broker by a promoted read replica.
func (c *frozenCluster) failOver() {
	c.awaitCuts()
	c.keys[0], c.keys[1], c.all[1] = c.keys[1], c.keys[0], c.all[0]
	c.keys[0]["replica"] = true
	c.start(0)
	c.do(frozenStep{Do: "replica promote " + c.admin(0)})
	c.all[1].end(syscall.SIGTERM)
	c.keys[0]["replica"] = false
}

// awaitCuts waits until the bucket has all that was written. The next cut may have been captured
// already, so it waits for two. New records give the broker a reason to write them.
func (c *frozenCluster) awaitCuts() {
	newest := func() string {
		cuts, err := filepath.Glob(filepath.Join(c.dir, "bucket/*/frozen/*/*/*/cut/*"))
		noError(c.t, err)
		return append([]string{""}, cuts...)[len(cuts)]
	}
	for range 2 {
		before := newest()
		c.do(frozenStep{Do: "produce ticks", Input: "tick"})
		until(c.t, "the bucket has a new cut", func() error {
			if newest() == before {
				return os.ErrNotExist
			}
			return nil
		})
	}
}
