package main

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/test/faults/timeline"
)

const mib = 1 << 20

// cachePools are the pools of memory that may fill up: see docs/operations/memory.md.
var cachePools = []string{"recent_batches", "replica_tails", "bucket_chunks", "segment_indexes", "bucket_indexes", "segment_buffers",
	"connection_buffers", "catalog_cache"}

// memoryWatcher returns a step that reads a broker's memory from the kernel.
func (s *soak) memoryWatcher(p *process) func(context.Context) {
	var children []int
	round := 0
	return func(context.Context) {
		pid := p.pid()
		if pid == 0 {
			return
		}
		if round++; round%5 == 1 { // a list reads the state of every process
			children = run.Children(pid)
		}
		used := run.StatusMiB(pid, "VmRSS:") + run.ChildrenMiB(children)
		if peak := run.StatusMiB(pid, "VmHWM:"); peak > soakMemoryMiB {
			used = max(used, peak) // it was between two samples
		}
		s.line.Add(resident, p.name, float64(used))
	}
}

// brokerSampler measures the resources of one broker through all its restarts.
type brokerSampler struct {
	*soak
	process *process
	// Of the last sample:
	pid      int
	at       time.Time
	requests float64
}

func (b *brokerSampler) sample(ctx context.Context) {
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	name, pid, admin := b.process.name, b.process.pid(), b.cluster.url(b.process.host, adminPort)
	// After a collection, the heap has only live data.
	if _, err := callJSON(ctx, http.MethodGet, admin+"/debug/pprof/heap?gc=1", b.cluster.token, nil); err != nil {
		return // the broker is down, which the status shows
	}
	metrics, err := launch.Metrics(ctx, admin)
	if err != nil || pid != b.process.pid() {
		return
	}
	sum := func(prefix string) (total float64) {
		for key, v := range metrics {
			if strings.HasPrefix(key, prefix) {
				total += v
			}
		}
		return total
	}
	sent := sum("tidewater_bucket_requests_total")
	if pid == b.pid {
		b.line.Add(requests, name, (sent-b.requests)/time.Since(b.at).Seconds())
	} else {
		b.line.Restart(name)
	}
	b.pid, b.at, b.requests = pid, time.Now(), sent
	heap := metrics["go_memstats_heap_alloc_bytes"]
	for _, pool := range cachePools {
		heap -= metrics[`tidewater_memory_pool_used_bytes{pool="`+pool+`"}`] * 9 / 8 // Go rounds sizes up by up to an eighth
	}
	b.line.Add(otherHeap, name, heap/mib)
	b.line.Add(goroutines, name, metrics["go_goroutines"])
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	b.line.Add(openFiles, name, float64(len(files)))
	b.line.Add(otherFiles, name, float64(len(slices.DeleteFunc(files, func(link string) bool {
		path, _ := os.Readlink(link)
		return strings.HasSuffix(path, ".segment") // that of a deleted file ends with "(deleted)"
	}))))
	if id := 1 + slices.Index(b.cluster.brokers, b.process); id > 0 {
		used := sum("tidewater_data_dir_total_bytes") - sum("tidewater_data_dir_free_bytes")
		journal := folderBytes(filepath.Join(b.cluster.dataDir(id), "journal")) - sum("tidewater_data_dir_shared_bytes") // these are records
		b.line.Add(diskUsed, name, used/mib)
		b.line.Add(journalDisk, name, journal/mib)
		b.line.Add(otherDisk, name, (used-journal-sum("tidewater_topic_local_bytes")-sum("tidewater_cache_bytes"))/mib)
	}
}

// folderBytes returns the space that the files in a folder take.
func folderBytes(dir string) (sum float64) {
	names, _ := filepath.Glob(filepath.Join(dir, "*"))
	for _, name := range names {
		var st syscall.Stat_t
		if syscall.Stat(name, &st) == nil {
			sum += float64(st.Blocks * 512)
		}
	}
	return sum
}

// saveProfiles stores what shows the cause of a growth: compare two with `go tool pprof -base`.
func (s *soak) saveProfiles(ctx context.Context) {
	dir := filepath.Join(s.cluster.dir, "profiles", fmt.Sprintf("second-%05.0f", time.Since(s.begin).Seconds()))
	for _, p := range s.cluster.watched() {
		for _, path := range []string{"/debug/pprof/heap", "/debug/pprof/goroutine", "/metrics"} {
			raw, err := callJSON(ctx, http.MethodGet, s.cluster.url(p.host, adminPort)+path, s.cluster.token, nil)
			if err == nil && os.MkdirAll(dir, 0o755) == nil {
				_ = os.WriteFile(filepath.Join(dir, strings.ReplaceAll(p.name, " ", "-")+"."+filepath.Base(path)), raw, 0o644) // no check needs it
			}
		}
	}
}

// machineSampler measures the load, and the latency of acks.
type machineSampler struct {
	*soak
	// Of the last sample:
	at        time.Time
	own, idle float64 // CPU seconds
}

const ticksPerSecond = 100

func (m *machineSampler) sample(context.Context) {
	latencies, failed := m.traffic.sample()
	m.line.Add(failedRecords, "producers", float64(failed))
	if len(latencies) > 0 {
		m.line.Add(latencyMedian, "median", timeline.Quantile(latencies, 0.5))
		m.line.Add(latencyTail, "p99", timeline.Quantile(latencies, 0.99))
	}
	var skip, idle, waiting float64
	text, _ := os.ReadFile("/proc/stat")
	_, _ = fmt.Sscanf(string(text), "cpu %f %f %f %f %f", &skip, &skip, &skip, &idle, &waiting)
	own, idle := cpuSeconds(os.Getpid()), (idle+waiting)/ticksPerSecond
	if took := time.Since(m.at).Seconds(); !m.at.IsZero() {
		m.line.Add(ownCores, "machine", max(0, own-m.own)/took)
		m.line.Add(idleCores, "machine", (idle-m.idle)/took)
	}
	m.at, m.own, m.idle = time.Now(), own, idle
	m.line.Add(ownMemory, "harness", float64(run.StatusMiB(os.Getpid(), "VmRSS:")))
}

// cpuSeconds returns the CPU time of a process and its descendants, with those that have ended.
func cpuSeconds(pid int) (sum float64) {
	const utime, cstime = 11, 14
	if fields := run.Stat(pid); len(fields) > cstime {
		for _, field := range fields[utime : cstime+1] {
			ticks, _ := strconv.ParseFloat(field, 64)
			sum += ticks / ticksPerSecond
		}
	}
	for _, child := range run.Children(pid) {
		sum += cpuSeconds(child)
	}
	return sum
}

// objectKind is a kind of objects, and the number for which the run so far is a reason.
type objectKind struct {
	name      string
	marks     []string // a key has one of them
	explained float64
}

// countObjects compares the bucket with its reasons to grow. Most objects stay for an hour or for
// good, so their number has no level. docs/formats/bucket.md has the keys.
func (s *soak) countObjects() {
	minutes := time.Since(s.begin).Minutes()
	// Each reader causes a commit, and so do the target lag and a new leader.
	commits := float64(s.tables.loads.Load()+s.probes[0].passed.Load()) + soakTables*(2+minutes/15+float64(s.faults.Load()))
	// A segment is sealed with at least a MiB, or for its age.
	segments := s.traffic.ackedMiB() + soakPartitions*(2+minutes/5)
	kinds := []objectKind{
		{"tables", []string{"/warehouse/"}, 10 * commits},
		{"tail objects", []string{"/tail/"}, soakBrokers * 4000},
		{"restore points", []string{"/history/"}, 1.25 * time.Hour.Seconds()}, // one a second, in the restore window
		{"manifests", []string{"/manifest/"}, soakPartitions * 64},
		{"segments, indexes", []string{".segment", ".index", ".page"}, 2 * segments},
		{"others", []string{""}, 300}, // the newest metadata and cuts, and one for each start of a broker
	}
	counts := make([]float64, len(kinds))
	_ = fs.WalkDir(os.DirFS(filepath.Join(s.cluster.dir, bucketFolder, bucketName)), ".", func(key string, d fs.DirEntry, err error) error {
		if has := func(mark string) bool { return strings.Contains(key, mark) }; err == nil && !d.IsDir() {
			counts[slices.IndexFunc(kinds, func(k objectKind) bool { return slices.ContainsFunc(k.marks, has) })]++
		}
		return nil // brokers delete objects all the time
	})
	for i, k := range kinds {
		s.line.Add(objects, k.name, counts[i])
		s.line.Add(objectShare, k.name, 100*counts[i]/k.explained)
	}
}
