package server_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strconv"
	"testing"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog/server"
	"tidewater/internal/objstore"
)

// In a bucket that refuses deletes, commits log nothing, a new process finds the newest of many
// pointers, and a purge waits until deletes are allowed.
func TestCatalogInAnImmutableBucket(t *testing.T) {
	l := newLake(t)
	l.store.Rule = func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpDelete {
			return objstore.Effect{Err: objstore.ErrDeleteRefused}
		}
		return objstore.Effect{}
	}
	var log bytes.Buffer
	s := open(t, l.store, func(c *server.Config) {
		c.Prefix, c.Log = warehouse, slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	})
	name, _ := l.table(s, "a")
	l.table(s, "b")
	const commits = 1600
	for n := range commits {
		l.clock = l.clock.Add(hour)
		set := table.NewSetPropertiesUpdate(ice.Properties{
			"n": strconv.Itoa(n + 1), "write.metadata.delete-after-commit.enabled": "true", "write.metadata.previous-versions-max": "1",
		})
		if _, _, err := s.CommitTable(t.Context(), name, nil, []table.Update{set}); err != nil {
			t.Fatal(err)
		}
	}
	if log.Len() > 0 {
		t.Errorf("the catalog logs %.300s", log.String())
	}
	s = l.open()
	loaded, err := s.LoadTable(t.Context(), name)
	if err != nil || loaded.Metadata.Properties()["n"] != strconv.Itoa(commits) {
		t.Fatalf("a new process does not load the newest commit: %v", err)
	}
	if all, err := s.ListTables(t.Context(), name.Namespace); err != nil || len(all) != 2 {
		t.Fatalf("tables are %v: %v", all, err)
	}
	if err := s.RemoveTable(t.Context(), name, loaded.Metadata.TableUUID()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Purge(t.Context(), 0); !errors.Is(err, objstore.ErrDeleteRefused) {
		t.Fatalf("purge returns %v", err)
	}
	l.store.Rule = nil
	l.purge(s, 1)
}
