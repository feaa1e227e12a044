package shared_test

import (
	"archive/zip"
	"errors"
	"flag"
	"io"
	"os"
	"path"
	"testing"
	"time"

	"tidewater/internal/disk"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the golden files")

// goldenDirectory has the files of filledWorld.
const goldenDirectory = "testdata/directory.zip"

// This build reads and frees the journal, shared files and segments of the golden directory.
func TestGoldenFilesAreReadable(t *testing.T) {
	w := filledWorld(t)
	if *rewrite {
		w.must(save(w.mem))
	}
	w.mem = disk.NewMem(0)
	w.disk = disk.NewFault(w.mem)
	w.must(errors.Join(load(w.mem), w.open()))
	if end, _, _ := w.logs[0].End(); int(end) != len(w.entries[0]) {
		t.Fatalf("the log ends at entry %d, want %d", end, len(w.entries[0]))
	}
	w.must(errors.Join(w.retain(0, 1), w.sweep(time.Hour, true)))
	w.mustRead()
	if needed, _ := w.sweeper.Bytes(); needed == 0 {
		t.Error("the sweeper has read no file")
	}
}

func save(mem *disk.Mem) error {
	out, err := os.Create(goldenDirectory)
	if err != nil {
		return err
	}
	archive := zip.NewWriter(out)
	for _, dir := range []string{"journal", folder(0), folder(1), folder(2)} {
		names, _ := mem.List(dir)
		for _, name := range names {
			f, _ := mem.Open(path.Join(dir, name))
			b := make([]byte, fileBytes)
			n, _ := f.ReadAt(b, 0)
			to, _ := archive.Create(path.Join(dir, name))
			_, _ = to.Write(b[:n]) // Close returns the error, too
		}
	}
	return errors.Join(archive.Close(), out.Close())
}

func load(mem *disk.Mem) error {
	archive, err := zip.OpenReader(goldenDirectory)
	if err != nil {
		return err
	}
	defer archive.Close()
	for _, file := range archive.File {
		from, err := file.Open()
		if err != nil {
			return err
		}
		b, err := io.ReadAll(from)
		if err = errors.Join(err, mem.MkdirAll(path.Dir(file.Name))); err != nil {
			return err
		}
		to, err := mem.Create(file.Name)
		if err == nil {
			_, err = to.WriteAt(b, 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
