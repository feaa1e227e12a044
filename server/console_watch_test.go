package server

import (
	"errors"
	"html"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/console/watch"
	"tidewater/recovery/drill"
)

// laterAddress returns a URL that a source can have in its settings before the replica starts, and
// a function that forwards it to a broker's admin address. Until then, its requests hang.
func laterAddress(t *testing.T) (string, func(*node)) {
	var proxy *httputil.ReverseProxy
	set := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-set:
			proxy.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	}))
	t.Cleanup(server.Close)
	return server.URL, func(n *node) {
		proxy = httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.AdminAddr()})
		proxy.ErrorLog = log.New(io.Discard, "", 0) // a promote closes the address for a moment
		close(set)
	}
}

// The source's console shows a real read replica until its promote, and distinguishes it from a
// replica of another cluster, from a dead address and from one that hangs.
func TestConsoleShowsReadReplicas(t *testing.T) {
	w, other := newWorld(t), newWorldOf(t)
	otherSource := openNode(t, other.config())
	otherSource.untilMetadataOfNewTopic("elsewhere")
	stranger := openNode(t, other.replicaConfig())
	eu, forward := laterAddress(t)
	hangs, _ := laterAddress(t)
	cfg := w.config()
	cfg.ConsoleWatch = watch.Config{Every: 50 * time.Millisecond,
		Replicas: []string{"hangs=" + hangs, "eu=" + eu, "stranger=http://" + stranger.AdminAddr(), "dead=http://127.0.0.1:1"}}
	source := openNode(t, cfg)
	source.untilMetadataOfNewTopic("t")
	source.fill("t", 0, 0, 3)
	replicaConfig := w.replicaConfig()
	replicaConfig.ConsoleWatch = cfg.ConsoleWatch // a replica may have its source's file
	replica := openNode(t, replicaConfig)
	forward(replica)

	b := newBrowser(source)
	b.Await("/bucket", eu+" follows ", "stranger follows another cluster, "+otherSource.ClusterID(),
		"127.0.0.1:1 no answer", "hangs does not answer: timeout after", "!replica eu")
	b.Await("/", "3 things need you", "The read replica dead does not answer", "Lag of read replicas")
	until(t, "the overview charts the lag", func() error {
		if !regexp.MustCompile(`"Slowest replica",[^\]]*\d\]`).MatchString(html.UnescapeString(b.Source("/"))) {
			return errors.New("the newest value is missing")
		}
		return nil
	})
	own := newBrowser(replica)
	own.Base = "http://" + replica.AdminAddr() // it stays through the promote
	own.Await("/bucket", "It follows the cluster "+source.ClusterID(), "Offsets t 1 3 ", "!stranger")
	own.Await("/", "Behind the source in the slowest partition")

	replica.promote(patient())
	b.Await("/bucket", eu+" promoted", "replaces this cluster as incarnation 2")
	own.Await("/bucket", "eu is a broker of this cluster", "restored or promoted")
}

// The console shows the metrics of real drills, to people who may describe the cluster.
func TestConsoleShowsTheLastDrill(t *testing.T) {
	w := newWorld(t)
	dir := t.TempDir()
	exporter := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(exporter.Close)
	cfg := w.config()
	cfg.ConsoleWatch = watch.Config{Every: 50 * time.Millisecond, DrillMetrics: exporter.URL + "/drill.prom", Replicas: []string{"dead=http://127.0.0.1:1"}}
	cfg.SASLUsersFile, cfg.Authorization, cfg.SuperUsers = writeToken(t, "ops:letmein"), true, []string{"User:ANONYMOUS"}
	source := openNode(t, cfg)
	source.untilMetadataOfNewTopic("t")
	source.fill("t", 0, 0, 3)
	source.untilInBucket()
	run := func(limits drill.Limits) {
		report, err := Drill(t.Context(), w.config(), drill.Options{Dir: t.TempDir(), All: true, Limits: limits}, slogOf(&logged{}))
		if err == nil {
			err = report.WriteMetrics(filepath.Join(dir, "drill.prom"))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	b := newBrowser(source)
	b.LogIn("ops", "letmein")
	b.Want("/bucket", "", http.StatusForbidden, "!drill")
	b.Want("/", "", http.StatusOK, "!drill", "!replica")
	_, adm := openClient(t, source.KafkaAddr())
	made, err := adm.CreateACLs(t.Context(),
		kadm.NewACLs().Clusters().ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:ops").Operations(kadm.OpDescribe))
	if err != nil || made[0].Err != nil {
		t.Fatalf("create an ACL: %+v, %v", made, err)
	}
	b.Await("/bucket", "There is no result of a drill", "HTTP status 404", "restore --drill")

	run(drill.Limits{})
	b.Await("/bucket", "Last drill passed", "s of records", "Recovery time", "Verified", "!not measured", "!not named", "!cannot read")
	run(drill.Limits{ReadBytes: 1})
	b.Await("/bucket", "and the restore drill need you", "Last drill failed", "Recovery time not measured")
	b.Await("/", "The last restore drill found 1 failure")
}

// untilMetadataOfNewTopic creates a tiered topic, and waits until the bucket has its metadata.
func (n *node) untilMetadataOfNewTopic(name string) {
	n.topic(name, 1, map[string]string{"remote.storage.enable": "true"})
	n.untilMetadataHas(name)
}
