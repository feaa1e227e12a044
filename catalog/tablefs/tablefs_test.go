package tablefs

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"strings"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

func bucket() (FS, *objstore.Mem) {
	m := objstore.NewMem(func() time.Time { return time.Unix(0, 0) })
	return FS{Store: m, Root: "s3://lake"}, m
}

// Locations in our bucket become keys; others are refused.
func TestKey(t *testing.T) {
	f, _ := bucket()
	for location, want := range map[string]string{"s3://lake/a/b": "a/b", "s3a://lake/a": "a", "s3://lake": "", "s3://lakes/a": "", "s3://lake/": "", "/a": "",
		"s3://lake/a/../b": "", "s3://lake/..": "", "s3://lake/a..b": "a..b"} {
		got, err := f.Key(location)
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%s is %q, %v", location, got, err)
		}
	}
}

// A write that was done already with the same bytes succeeds; with other bytes
// it does not.
func TestWriteIsIdempotent(t *testing.T) {
	f, _ := bucket()
	ctx := context.Background()
	for _, c := range []struct {
		body string
		ok   bool
	}{{"x", true}, {"x", true}, {"y", false}} {
		if err := f.Write(ctx, "s3://lake/a", []byte(c.body)); (err == nil) != c.ok || !c.ok && !errors.Is(err, objstore.ErrExists) {
			t.Errorf("write %s: %v", c.body, err)
		}
	}
}

func TestTailObjectIsNoFileOfATable(t *testing.T) {
	f, m := bucket()
	const key = "default/cluster/0/tail/1-1/000000000000002a"
	_ = m.Put(t.Context(), key, []byte("PAR1"))
	if _, _, err := (bucketIO{ctx: t.Context(), fs: f}).object("s3://lake/"+key, false); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("open: %v", err)
	}
}

// A user can replace a file between two attempts of the broker to write it.
func TestWriteComparesNoMoreThanItsOwnBytes(t *testing.T) {
	f, m := bucket()
	_ = m.Put(t.Context(), "a", bytes.Repeat([]byte("x"), 1<<20))
	if err := f.Write(t.Context(), "s3://lake/a", []byte("x")); !errors.Is(err, objstore.ErrExists) || m.Stats().BytesOut > 2 {
		t.Errorf("read %d bytes: %v", m.Stats().BytesOut, err)
	}
}

// Small files are read whole, large ones by range; a missing one is
// fs.ErrNotExist.
func TestOpen(t *testing.T) {
	f, m := bucket()
	for _, size := range []int{10, wholeBytesMax + 10} {
		body := make([]byte, size)
		body[size-3] = 7
		_ = m.Put(context.Background(), "a", body)
		if _, err := f.IO(t.Context()).Open("s3://lake/a"); !errors.Is(err, tablefile.ErrRefused) {
			t.Errorf("size %d: the library gets a file of no known format: %v", size, err)
		}
		file, _, err := bucketIO{ctx: t.Context(), fs: f}.object("s3://lake/a", false)
		if err != nil {
			t.Fatal(err)
		}
		gets := m.Stats().Gets
		p := make([]byte, 5)
		n, err := file.ReadAt(p, int64(size-3))
		if n != 3 || err != io.EOF || p[0] != 7 {
			t.Errorf("size %d: read %d %v %v", size, n, err, p)
		}
		if ranged := m.Stats().Gets > gets; ranged != (size > wholeBytesMax) {
			t.Errorf("size %d: ranged %v", size, ranged)
		}
		if info, err := file.Stat(); err != nil || info.Size() != int64(size) || info.Name() != "a" {
			t.Errorf("stat %v %v", info, err)
		}
		if err := file.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := f.IO(context.Background()).Open("s3://lake/none"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing file: %v", err)
	}
}

// One request for a whole column chunk would hold it twice in memory.
func TestLongRangeIsReadInPieces(t *testing.T) {
	f, m := bucket()
	body := make([]byte, 2*rangeBytesMax+10)
	_, _ = rand.Read(body)
	_ = m.Put(t.Context(), "a", body)
	p := make([]byte, len(body))
	n, err := rangeReader{bucketIO{ctx: t.Context(), fs: f}, "a"}.ReadAt(p, 1)
	if gets := m.Stats().Gets; !bytes.Equal(p[:n], body[1:]) || err != io.EOF || gets != 3 {
		t.Errorf("read %d bytes with %d requests: %v", n, gets, err)
	}
}

// A stream whose reply was lost is sent again. Other bytes under its name are an error.
func TestWriteStreamIsIdempotent(t *testing.T) {
	fs, _ := bucket()
	write := func(body string) error {
		return fs.WriteStream(t.Context(), fs.Location("file"), objstore.Stream{
			Size: int64(len(body)), CRC: crc32.Checksum([]byte(body), crc32.MakeTable(crc32.Castagnoli)),
			Open: func(context.Context) io.ReadCloser { return io.NopCloser(strings.NewReader(body)) },
		})
	}
	if err := errors.Join(write("rows"), write("rows")); err != nil {
		t.Fatal(err)
	}
	for _, other := range []string{"ROWS", "row", "rows and more"} {
		if err := write(other); !errors.Is(err, objstore.ErrExists) {
			t.Errorf("write %q: got %v, want %v", other, err, objstore.ErrExists)
		}
	}
}

// The library gets no Avro file that was not checked, whatever its name and size.
func TestAvroFilesAreChecked(t *testing.T) {
	f, m := bucket()
	for _, name := range []string{"a.avro", "a.parquet"} {
		for _, size := range []int{10, wholeBytesMax + 10} {
			_ = m.Put(t.Context(), name, append([]byte("Obj\x01"), make([]byte, size)...))
			_, err := icetable.Snapshot{ManifestList: "s3://lake/" + name}.Manifests(f.IO(t.Context()))
			if !errors.Is(err, tablefile.ErrRefused) || Passing(err) {
				t.Errorf("%s of %d bytes: %v", name, size, err)
			}
		}
	}
}

// Each file that is being written is in memory.
func TestFewFilesAreWrittenAtATime(t *testing.T) {
	f, _ := bucket()
	w := f.WriterIO(t.Context(), "").(writerIO)
	first, _ := w.Create("s3://lake/first")
	for range openFilesMax - 1 {
		if _, err := w.Create("s3://lake/a"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.Create("s3://lake/a"); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("one file too many: %v", err)
	}
	_ = first.Close()
	if _, err := w.Create("s3://lake/a"); err != nil {
		t.Errorf("after a file was closed: %v", err)
	}
}

// refusing is a store that answers each read with one error.
type refusing struct {
	objstore.Store
	err error
}

func (s refusing) Head(context.Context, string) (objstore.Info, error)       { return objstore.Info{}, s.err }
func (s refusing) Get(context.Context, string, int64, int64) ([]byte, error) { return nil, s.err }

// A table can name a key that the store refuses for good, such as one that is too long. That is a
// fault of the table, and must not be retried for ever.
func TestOnlyTroubleOfTheStorePasses(t *testing.T) {
	for cause, want := range map[error]bool{
		objstore.ErrUnavailable: true, objstore.ErrDenied: true, objstore.ErrReadLimit: true,
		objstore.ErrNotFound: false, errors.New("status 400: KeyTooLongError"): false,
	} {
		f := FS{Store: refusing{err: cause}, Root: "s3://lake"}
		if _, err := f.IO(t.Context()).Open("s3://lake/t/metadata/list.avro"); err == nil || Passing(err) != want {
			t.Errorf("%v: Passing is %t", err, !want)
		}
	}
}

// A purge goes on without a list whose error does not pass, and would leave its files for good.
func TestLackOfMemoryPasses(t *testing.T) {
	f, m := bucket()
	_ = m.Put(t.Context(), "list.avro", make([]byte, 2*turns.SmallBytes))
	pool := turns.NewPool(turns.SmallBytes)
	pool.HasRoom = func(int64) bool { return false }
	_, err := f.IO(pool.WithJob(t.Context(), func() string { return "" })).Open("s3://lake/list.avro")
	if !errors.Is(err, turns.ErrOverloaded) || !Passing(err) || pool.Used() != 0 {
		t.Errorf("Passing is %t, and %d bytes stay reserved: %v", Passing(err), pool.Used(), err)
	}
}

// A namespace may be called metadata or data. Its tables own their files, however many there are.
func TestTablesInANamespaceCalledMetadataOwnTheirFiles(t *testing.T) {
	f, store := bucket()
	for i := range 1001 {
		if err := store.Put(t.Context(), fmt.Sprintf("warehouse/metadata/t-1/data/%d.parquet", i), nil); err != nil {
			t.Fatal(err)
		}
	}
	for _, table := range []string{"warehouse/metadata/t-1", "warehouse/data/u-2"} {
		if owns, err := f.Folder(f.Location(table)).Owns(t.Context(), table+"/data/1.parquet"); !owns {
			t.Errorf("%s does not own its file: %v", table, err)
		}
	}
}

func TestFolderAsksAboutFewOtherFolders(t *testing.T) {
	d := FS{Store: objstore.NewMem(time.Now), Root: "s3://b"}.Folder("s3://b/w/t")
	for i := range 2 * tablesKnownMax {
		if own, err := d.Owns(t.Context(), fmt.Sprintf("w/t/%d/data/x", i)); own != (i < tablesKnownMax) || err != nil || len(d.tables) > tablesKnownMax {
			t.Fatalf("file %d: %v, %v, with %d known folders", i, own, err, len(d.tables))
		}
	}
	if own, err := d.Owns(t.Context(), "w/t/data/x"); !own || err != nil {
		t.Errorf("an ordinary file: %v, %v", own, err)
	}
	clear(d.tables)
	if own, err := d.Owns(t.Context(), "w/t/"+strings.Repeat("data/", 1000)+"x"); own || err != nil {
		t.Errorf("a key that no bucket accepts: %v, %v", own, err)
	}
}
