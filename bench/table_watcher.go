package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"tidewater/bench/generator"
	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
)

const (
	// tableNamespace is the default of tidewater.iceberg.namespace.
	tableNamespace = "topics"
	// partitionColumn must be in each table whose rows countRows counts.
	partitionColumn = "kafka_partition"
	// watchEvery is the resolution of the commit times.
	watchEvery = 20 * time.Millisecond
)

// tableWatcher records the time and the row count of each commit to a table. It reads the catalog's
// pointers (docs/formats/catalog.md) from the files of the development store. Loading the table
// through the catalog would make the broker commit, and would change what is measured.
type tableWatcher struct {
	bucketDir, table string
	end, done        chan struct{}

	// The watcher's goroutine owns these two.
	pointerDir string
	next       int // the number of the next pointer

	mu   sync.Mutex
	seen []generator.Commit
	err  error // ends the watch
}

// watchTable starts to watch a table, which need not exist yet.
func watchTable(bucketDir, table string) *tableWatcher {
	t := &tableWatcher{bucketDir: bucketDir, table: table, next: 1, end: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(t.done)
		tick := time.NewTicker(watchEvery)
		defer tick.Stop()
		for {
			select {
			case <-t.end:
				return
			case <-tick.C:
			}
			commits, err := t.poll()
			t.mu.Lock()
			t.seen, t.err = append(t.seen, commits...), err
			t.mu.Unlock()
			if err != nil {
				return
			}
		}
	}()
	return t
}

func (t *tableWatcher) stop() {
	close(t.end)
	<-t.done
}

// poll returns the commits since its last call.
func (t *tableWatcher) poll() (commits []generator.Commit, err error) {
	if t.pointerDir == "" {
		// The two wildcards are the tenant and the cluster.
		dirs, err := filepath.Glob(filepath.Join(t.bucketDir, "*", "*", "warehouse", "catalog", tableNamespace, t.table+".table"))
		if len(dirs) == 0 {
			return nil, err
		}
		t.pointerDir = dirs[0]
	}
	for ; ; t.next++ {
		pointer, err := os.ReadFile(filepath.Join(t.pointerDir, fmt.Sprintf("%020d", t.next)))
		if errors.Is(err, fs.ErrNotExist) {
			return commits, nil
		}
		c := generator.Commit{At: time.Now()}
		if err == nil {
			c.Rows, err = t.rowsAt(pointer)
		}
		if err != nil {
			return commits, fmt.Errorf("read pointer %d of table %s: %w", t.next, t.table, err)
		}
		commits = append(commits, c)
	}
}

// rowsAt returns total-records of the current snapshot in the metadata that a pointer names.
func (t *tableWatcher) rowsAt(pointer []byte) (int64, error) {
	var p struct{ Metadata string }
	line, _, _ := bytes.Cut(pointer, []byte{'\n'})
	if err := json.Unmarshal(line, &p); err != nil || p.Metadata == "" {
		return 0, err
	}
	text, err := os.ReadFile(filepath.Join(t.bucketDir, strings.TrimPrefix(p.Metadata, "s3://"+s3.Bucket)))
	if err != nil {
		return 0, err
	}
	var metadata struct {
		Current   int64 `json:"current-snapshot-id"`
		Snapshots []struct {
			ID      int64 `json:"snapshot-id"`
			Summary map[string]string
		}
	}
	if err := json.Unmarshal(text, &metadata); err != nil {
		return 0, err
	}
	for _, s := range metadata.Snapshots {
		if s.ID == metadata.Current {
			return strconv.ParseInt(s.Summary["total-records"], 10, 64)
		}
	}
	return 0, nil // a new table has no snapshot
}

// commits returns all commits so far, oldest first.
func (t *tableWatcher) commits() []generator.Commit {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.seen)
}

// await waits until the table has exactly this many rows. It fails at once if there are more.
func (t *tableWatcher) await(ctx context.Context, acked int64, limit time.Duration) error {
	var rows int64
	err := run.Wait(ctx, limit, "the table to catch up", func() (bool, error) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if len(t.seen) > 0 {
			rows = t.seen[len(t.seen)-1].Rows
		}
		if rows > acked {
			return false, errors.New("the table has too many rows")
		}
		return rows == acked, t.err
	})
	if err != nil {
		return fmt.Errorf("%w: %d rows, %d records acked", err, rows, acked)
	}
	return nil
}

// countRows reads partitionColumn from all data files of a table, and returns the number of rows.
func (w *testbed) countRows(ctx context.Context, table string) (sum int64, err error) {
	namespace, name, _ := strings.Cut(table, ".")
	// The column can be null, and count(*) alone would read no data file.
	query := fmt.Sprintf("select count(*), count(%s) from %q.%q", partitionColumn, namespace, name)
	out, err := exec.CommandContext(ctx, w.b.binary, "sql", query, "--engine", "builtin", "--catalog", "http://"+w.ports.catalog).CombinedOutput()
	if err == nil {
		_, row, _ := strings.Cut(string(out), "\n") // the first line has the headings
		_, err = fmt.Sscan(row, &sum)
	}
	if err != nil {
		return 0, fmt.Errorf("query table %s: %w: %s", table, err, out)
	}
	return sum, nil
}
