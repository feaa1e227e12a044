package clusterinit

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func newCluster(t *testing.T, hosts ...string) *Cluster {
	return &Cluster{Dir: filepath.Join(t.TempDir(), "prod"), Hosts: hosts, Bucket: "s3://logs?region=eu-west-1"}
}

// readFiles returns the files of a cluster, and checks that other users can read only certificates.
func readFiles(t *testing.T, c *Cluster) map[string]string {
	files := map[string]string{}
	paths, _ := filepath.Glob(c.Dir + "/*/*")
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if info, statErr := os.Stat(path); err != nil || statErr != nil || info.Mode().Perm() != 0o600 && filepath.Ext(path) != ".pem" {
			t.Errorf("%s: %v, %v, %v", path, info, err, statErr)
		}
		files[strings.TrimPrefix(path, c.Dir+"/")] = string(text)
	}
	return files
}

func TestSecretsArePrivateRandomAndNeverOverwritten(t *testing.T) {
	one, other := newCluster(t, "a", "b"), newCluster(t, "a", "b")
	for _, c := range []*Cluster{one, other} {
		if err := c.Write(time.Now()); err != nil {
			t.Fatal(err)
		}
	}
	files, others := readFiles(t, one), readFiles(t, other)
	for _, name := range []string{usersFile, tokenFile, metadataKeysFile, policyKeysFile} {
		if text := files["broker-1/"+name]; text != files["broker-2/"+name] || text == others["broker-1/"+name] {
			t.Errorf("%s must be equal within a cluster, and differ between clusters", name)
		}
	}
	for name, text := range files {
		if name != "authority/ca.key" && strings.Contains(text, files["authority/ca.key"]) {
			t.Errorf("%s has the authority's key", name)
		}
	}
	if err := one.Write(time.Now()); err == nil || !maps.Equal(files, readFiles(t, one)) {
		t.Errorf("a second run must fail and change nothing: %v", err)
	}
}

func TestUnusableHostsAreRefused(t *testing.T) {
	for _, hosts := range []string{"a A", "a:9092", "a,b", "0.0.0.0", "127.0.0.1 b", "../a"} {
		if newCluster(t, strings.Fields(hosts)...).Validate() == nil {
			t.Errorf("%s is accepted", hosts)
		}
	}
	c := newCluster(t, "a", "ca") // its files would replace those of the authority
	if err := c.Write(time.Now()); err == nil || len(readFiles(t, c)) > 0 {
		t.Errorf("the host ca must fail and leave no files: %v", err)
	}
}

func TestOwnKeysOverrideTheSecuredHost(t *testing.T) {
	got, err := Expand(map[string]string{hostKey: "b.example", "proxy-addr": ""}, "/etc/tw/tidewater.yaml")
	for key, want := range map[string]string{
		"proxy-addr": "", hostKey: "", "kafka-addr": "0.0.0.0:9092", "kafka-advertised": "b.example:9092", "rpc-key": "/etc/tw/broker.key",
	} {
		if err != nil || got[key] != want {
			t.Errorf("%s is %q, want %q: %v", key, got[key], want, err)
		}
	}
	if _, err := Expand(map[string]string{hostKey: ""}, settingsFile); err == nil {
		t.Error("an empty host is accepted")
	}
}

func TestCatalogSignsOnlyForS3(t *testing.T) {
	for bucket, want := range map[string]bool{"s3://logs": true, "gs://logs": false, "file:///logs": false} {
		c := Cluster{Hosts: []string{"a"}, Bucket: bucket}
		if _, got := c.settings(0)["catalog-credentials"]; got != want {
			t.Errorf("%s: catalog-credentials is set: %v, want %v", bucket, got, want)
		}
	}
}
