package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"tidewater/server"
)

// Each broker of a development cluster has further directories of its own.
func TestNodesHaveFurtherDirectoriesOfTheirOwn(t *testing.T) {
	cfg := server.Default()
	cfg.MoreDataDirs = []string{"/b", "/c"}
	all, err := planNodes(cfg, 3)
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range all {
		want := []string{filepath.Join("/b", filepath.Base(n.DataDir)), filepath.Join("/c", filepath.Base(n.DataDir))}
		if !slices.Equal(n.MoreDataDirs, want) {
			t.Errorf("broker %d has %v, want %v", i+1, n.MoreDataDirs, want)
		}
	}
}

// A broker of a development cluster is told by a file what the command was told.
func TestNodesAreToldEverything(t *testing.T) {
	for _, properties := range []map[string]string{nil, {"group.max.size": "7", "log.retention.hours": "24"}} {
		want := server.Default()
		want.Seeds, want.SuperUsers, want.KafkaProperties = []string{"127.0.0.1:1", "127.0.0.1:2"}, []string{"User:CN=a,O=b"}, properties
		path, err := (&devNodes{dir: t.TempDir()}).write(&want)
		if err != nil {
			t.Fatal(err)
		}
		c, got := &cobra.Command{}, server.Config{}
		got.Flags(c.Flags())
		if err := fillConfig(c, path); err != nil {
			t.Fatalf("with properties %v: %v", properties, err)
		}
		if told, meant := fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want); told != meant {
			t.Errorf("the broker is told\n%s\nwant\n%s", told, meant)
		}
	}
}
