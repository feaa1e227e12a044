package tables

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"tidewater/broker/replicas/datadir"
	"tidewater/iceberg/upsert"
	"tidewater/internal/limit/memory"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// KeyIndexConfig is the room for the key indexes of tables with one row per key.
type KeyIndexConfig struct {
	// Dir is the data directory that gets them, and Room its replicas.Dir.HasRoom.
	Dir  string
	Room func(bytes int64) bool
	// Bytes is Settings.KeyIndexBytes.
	Bytes int64
}

func openKeys(cfg *Config) (*upsert.IndexStore, error) {
	k := cfg.Keys
	keys, err := upsert.Open(upsert.Config{Dir: filepath.Join(k.Dir, datadir.KeysDir), DiskBytes: k.Bytes, MemoryBytes: cfg.Memory.Size(memory.KeyIndexes),
		Room:   k.Room,
		Failed: func(text string) { cfg.Log.Warn("key index of tables failed", "error", text) }})
	if err == nil {
		cfg.Memory.Track(memory.KeyIndexes, keys.MemoryBytes)
		cfg.Memory.Shrinkable(memory.KeyIndexes, keys.Resize)
	}
	return keys, err
}

// freeKeys deletes the key indexes if the log needs their space.
func freeKeys(cfg *Config, keys *upsert.IndexStore) {
	if !keys.HasFiles() || cfg.Keys.Room(0) {
		return
	}
	cfg.Log.Warn("disk space is low; deleting the key indexes of tables", "dir", cfg.Keys.Dir, "bytes", keys.Bytes())
	if err := keys.Free(); err != nil {
		cfg.Log.Warn("failed to delete the key indexes of tables", "err", err)
	}
}

// hasUpsert is commit.Config.HasUpsert.
func hasUpsert(ctx context.Context, cfg *Config, id record.TopicID, name string) error {
	v, err := cfg.Fresh(ctx)
	if err != nil {
		return fmt.Errorf("ask the controller for the properties of topic %s: %w", id, err)
	}
	if topic := v.Topic(id); topic == nil || cfg.Settings(topic).Iceberg.UpsertName() != name {
		return fmt.Errorf("topic %s has been changed or deleted", id)
	}
	return nil
}

// movedKeysShown is how long keys in several partitions are a problem.
const movedKeysShown = 24 * time.Hour

// keyProblems returns the problems of tables with one row per key.
func keyProblems(tables []*tableWriter, now time.Time) (out []problem.Problem) {
	for _, one := range tables {
		s, _ := one.loop.Status()
		if s.NoKeyIndex != nil {
			out = append(out, problem.Problem{Cause: fmt.Sprintf("each commit of table %s reads all its keys: %v", one.ident, s.NoKeyIndex),
				Remedy: "raise key-index-bytes, or free space in the first data directory. The table stays right"})
		}
		if now.Sub(s.KeysMovedAt).Abs() < movedKeysShown {
			out = append(out, problem.Problem{
				Cause:  fmt.Sprintf("keys of table %s have records in several partitions, so timestamps decide their rows", one.ident),
				Remedy: "send all records of a key to one partition. This is expected after partitions were added, and the notice ends a day later"})
		}
	}
	return out
}
