package main

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// printedAddresses waits for the line of dev --format json.
func (p *process) printedAddresses(t *testing.T) (a devAddresses) {
	t.Helper()
	p.says(t, `"data_dir"`)
	if err := json.Unmarshal([]byte(regexp.MustCompile(`(?m)^\{.*`).FindString(p.Output())), &a); err != nil {
		t.Fatal(err)
	}
	return a
}

// Temporary clusters start at once, next to a file and a variable that name another cluster's data.
// Shows that each has all services and its own topics, and removes its own folder and nothing else.
func TestTemporaryClustersRunSideBySide(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, configFile), []byte("bucket: file://"+dir+"/production\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	all := make([]*process, 20)
	if testing.Short() {
		all = all[:3]
	}
	for i := range all {
		c := command(context.Background(), "dev", "--temporary", "--format", "json")
		if i == 0 {
			c.Args = append(c.Args, "--nodes", "3")
		}
		c.Env = append(c.Env, "TMPDIR="+dir, "TIDEWATER_DATA_DIR="+dir)
		all[i] = startCommand(t, dir, c)
	}
	for _, p := range all {
		a := p.printedAddresses(t)
		must(t, "", "topic", "create", "orders", "-b", a.Brokers) // fails if the topic exists
		for _, url := range []string{a.Admin + "/health/live", a.Registry + "/subjects", a.Catalog + "/v1/config", a.Proxy + "/topics"} {
			res, err := http.Get(url)
			if err != nil || res.StatusCode != http.StatusOK {
				t.Fatalf("%s: %v, %v", url, res, err)
			}
			res.Body.Close()
		}
	}
	signals := []syscall.Signal{syscall.SIGTERM, syscall.SIGINT}
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	for i, p := range all {
		p.end(signals[i%len(signals)])
		if left, _ := os.ReadDir(dir); p.Err() != nil || len(left) != len(all)-i {
			t.Fatalf("cluster %d ended with %v, and left %v; want the file, and the folders of the others", i, p.Err(), left)
		}
	}
}

func TestTemporaryTakesNoFolderOfTheUser(t *testing.T) {
	for _, flag := range []string{"data-dir", "more-data-dirs", "config"} {
		refused(t, []string{"dev", "--temporary", "--" + flag, t.TempDir()}, "temporary", flag)
	}
	t.Setenv("TIDEWATER_TEMPORARY", "true")
	refused(t, []string{"dev", "--data-dir", t.TempDir()}, "command line")
}

func TestDevKeepsItsKeyForHashes(t *testing.T) {
	args := []string{"dev", "--format", "json", "--data-dir", t.TempDir()}
	for _, name := range devListeners {
		args = append(args, "--"+name, "127.0.0.1:0")
	}
	var hashes []string
	for round := range 2 {
		p := start(t, t.TempDir(), args...)
		brokers := p.printedAddresses(t).Brokers
		if round == 0 {
			must(t, "", "topic", "create", "users", "-c", "tidewater.policy.masks=email: hash", "-b", brokers)
		}
		must(t, `{"email":"ada@example.com"}`, "produce", "users", "-b", brokers)
		hashes = regexp.MustCompile(`[0-9a-f]{48}`).FindAllString(must(t, "", "consume", "users", "--from", "earliest", "-b", brokers), -1)
		p.end(syscall.SIGTERM)
	}
	if len(hashes) != 2 || hashes[0] != hashes[1] {
		t.Errorf("hashes before and after a restart: %s", strings.Join(hashes, ", "))
	}
}
