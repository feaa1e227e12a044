package archive_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidewater/broker/log/segment"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// BenchmarkUpload: how much CPU time and how many allocated bytes does a broker need to archive one
// GB? It uploads a segment of 128 MiB from a real disk to the development store. The store is
// another process, so its cost does not count.
//
//	go test -run '^$' -bench Upload -benchtime 16x ./tiering/archive
func BenchmarkUpload(b *testing.B) {
	for _, batchBytes := range []int{1 << 10, 32 << 10, 512 << 10} {
		b.Run(fmt.Sprintf("batch=%dKiB", batchBytes>>10), func(b *testing.B) {
			source, store := newDiskSource(b, 128<<20, batchBytes), startStore(b)
			layout, err := manifest.TakeIncarnation(b.Context(), store, manifest.Layout{}, 0, manifest.ReasonCreate, "bench")
			check(b, err)
			dir := manifest.Dir{Layout: layout, Topic: "flights"}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			start, gb := cpuTime(b), 0.0
			for b.Loop() {
				dir.ID.Partition++
				res, err := archive.NewPartition(archive.Config{Store: store, Dir: dir, Source: source, Name: "1-1"}).RunOnce(b.Context())
				check(b, err)
				gb += float64(res.Bytes) / 1e9
				// Keep the store small.
				page, err := store.List(b.Context(), strings.TrimSuffix(dir.ManifestPrefix(), "manifest/"), "", 0)
				check(b, err)
				for _, o := range page.Objects {
					check(b, store.Delete(b.Context(), o.Key))
				}
			}
			b.ReportMetric((cpuTime(b)-start).Seconds()/gb, "CPU-s/GB")
			runtime.ReadMemStats(&after)
			b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/1e6/gb, "allocated-MB/GB")
		})
	}
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// cpuTime returns the user and system time of this process.
func cpuTime(tb testing.TB) time.Duration {
	var u syscall.Rusage
	check(tb, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// storeDirVariable makes the test binary serve the development store from this directory.
const storeDirVariable = "TIDEWATER_TEST_STORE_DIR"

func TestMain(m *testing.M) {
	dir := os.Getenv(storeDirVariable)
	if dir == "" {
		os.Exit(m.Run())
	}
	store, err := s3.Open(s3.Config{Dir: dir, Addr: "127.0.0.1:0", NoSync: true})
	if err != nil {
		panic(err)
	}
	fmt.Println(store.Endpoint())
	_, _ = io.Copy(io.Discard, os.Stdin) // until the parent closes it or dies
}

// startStore starts the development store in another process, and returns a client.
func startStore(tb testing.TB) objstore.Store {
	cmd := exec.Command(os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), storeDirVariable+"="+tb.TempDir()), os.Stderr
	in, err := cmd.StdinPipe()
	check(tb, err)
	out, err := cmd.StdoutPipe()
	check(tb, err)
	check(tb, cmd.Start())
	tb.Cleanup(func() {
		in.Close()
		check(tb, cmd.Wait())
	})
	endpoint, err := bufio.NewReader(out).ReadString('\n')
	check(tb, err)
	store, err := objstore.OpenS3(objstore.Config{Endpoint: strings.TrimSpace(endpoint), Bucket: s3.Bucket, AccessKey: "tidewater", SecretKey: "tidewater"})
	check(tb, err)
	tb.Cleanup(func() { store.Close() })
	return store
}

// diskSource is a partition with one sealed segment, which it reads as broker/log/partition does.
type diskSource struct {
	*archivetest.Log
	segments *segment.Log
	sealed   archive.Segment
}

func newDiskSource(tb testing.TB, segmentBytes int64, batchBytes int) *diskSource {
	fs, err := disk.NewOS(tb.TempDir(), slog.New(slog.DiscardHandler))
	check(tb, err)
	segments, err := segment.Open(segment.Config{FS: fs, Dir: "log", SegmentBytes: 2 * segmentBytes})
	check(tb, err)
	tb.Cleanup(func() { segments.Close() })
	s := &diskSource{Log: archivetest.New(1), segments: segments}
	value := make([]byte, batchBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	for s.sealed.Bytes+2<<20 < segmentBytes {
		var chunk []segment.Entry
		for range (1 << 20) / batchBytes {
			var builder record.Builder
			builder.Add(0, nil, value)
			batch, err := builder.Build(s.sealed.Next)
			check(tb, err)
			batch.SetEpoch(1)
			s.sealed.Next++
			s.sealed.Bytes += int64(len(batch))
			chunk = append(chunk, segment.Entry{Index: record.Index(s.sealed.Next), Term: 1, Data: batch})
		}
		check(tb, segments.Append(chunk))
	}
	check(tb, segments.Roll())
	s.sealed.Extents = segments.Extents(segments.Segments()[0])
	return s
}

func (s *diskSource) Marks() archive.SourceState {
	end := s.sealed.Next
	return archive.SourceState{Leading: true, Offsets: logio.Offsets{LastStable: end, HighWatermark: end, LogEnd: end, Epoch: 1}}
}

func (s *diskSource) Sealed(record.Offset) []archive.Segment { return []archive.Segment{s.sealed} }

func (s *diskSource) Borrow(_ context.Context, from, limit record.Offset, bytesMax int, ahead *logio.ReadAhead) ([][]byte, func(), error) {
	lease := &segment.Lease{Ahead: ahead}
	batches, err := s.segments.ReadLeased(from, bytesMax, limit, lease)
	return batches, lease.Release, err
}
