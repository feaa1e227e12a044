package main

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// frozenBytesMax keeps the repository small: each release adds an archive.
const frozenBytesMax = 2 << 20

// packFrozen packs the data directory and the bucket, without owners. Files keep their times,
// which are the store's clock. The compiled code of transforms fits only one processor.
func packFrozen(t *testing.T, dir string) []byte {
	host, err := os.Hostname()
	noError(t, err)
	tree, err := filepath.Abs("../..")
	noError(t, err)
	var packed bytes.Buffer
	z, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedBetterCompression))
	noError(t, err)
	w := tar.NewWriter(z)
	for _, top := range []string{"bucket/tidewater/frozen", "node"} {
		noError(t, fs.WalkDir(os.DirFS(dir), top, func(name string, d fs.DirEntry, err error) error {
			noError(t, err)
			if name == "node/transforms" {
				return fs.SkipDir
			}
			if d.IsDir() {
				return w.WriteHeader(&tar.Header{Name: name + "/", Mode: 0o700})
			}
			info, err := d.Info()
			noError(t, err)
			body, err := os.ReadFile(filepath.Join(dir, name))
			noError(t, err)
			for _, private := range []string{filepath.Dir(dir), tree, host} {
				if len(private) > 5 && bytes.Contains(body, []byte(private)) { // a shorter text occurs by chance
					t.Fatalf("%s contains %q, which belongs to this machine", name, private)
				}
			}
			noError(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(body)), ModTime: info.ModTime(), Format: tar.FormatPAX}))
			_, err = w.Write(body)
			return err
		}))
	}
	noError(t, errors.Join(w.Close(), z.Close()))
	if packed.Len() > frozenBytesMax {
		t.Fatalf("the archive has %d bytes, want at most %d", packed.Len(), frozenBytesMax)
	}
	return packed.Bytes()
}

// eachFrozenFile visits the bucket, which comes first in the archive, and then the data directory.
func eachFrozenFile(t *testing.T, archive string, withDirectory bool, visit func(*tar.Header, []byte)) {
	f, err := os.Open(archive)
	if err != nil {
		t.Fatalf("%v: run 'make freeze'", err)
	}
	defer f.Close()
	z, err := zstd.NewReader(f)
	noError(t, err)
	defer z.Close()
	var body []byte
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) || err == nil && h.Name == "node/" && !withDirectory {
			return
		}
		noError(t, err)
		body = slices.Grow(body[:0], int(h.Size))[:h.Size]
		_, err = io.ReadFull(r, body)
		noError(t, err)
		visit(h, body)
	}
}

// withoutZeros cuts off the blocks of zeros at the end, which are most of a journal file.
func withoutZeros(body []byte) []byte {
	block := make([]byte, 4096)
	for bytes.HasSuffix(body, block) {
		body = body[:len(body)-len(block)]
	}
	return body
}

func unpackFrozen(t *testing.T, archive, dir string, withDirectory bool) {
	eachFrozenFile(t, archive, withDirectory, func(h *tar.Header, body []byte) {
		path := filepath.Join(dir, h.Name)
		if h.Typeflag == tar.TypeDir {
			noError(t, os.MkdirAll(path, 0o700))
			return
		}
		noError(t, errors.Join(os.WriteFile(path, withoutZeros(body), 0o600), os.Truncate(path, h.Size), os.Chtimes(path, h.ModTime, h.ModTime)))
	})
}

// The frozen data of this version has each kind of file, object and controller value that
// docs/formats lists, and each magic that it names. The script gives a reason for each exception.
func TestFrozenDataHasEveryKind(t *testing.T) {
	t.Parallel()
	found := map[string]bool{}
	magics := documentedKinds(t, "*.md", "`(TW[A-Za-z]{2,6})`")
	var names strings.Builder
	eachFrozenFile(t, filepath.Join(frozenDir, treeVersion(t), frozenArchive), true, func(h *tar.Header, body []byte) {
		if h.Typeflag != tar.TypeDir {
			names.WriteString(h.Name + "\n")
		}
		body = withoutZeros(body)
		for _, magic := range magics {
			found[magic] = found[magic] || bytes.Contains(body, []byte(magic))
		}
		if bytes.HasPrefix(body, []byte("TWmd")) {
			for _, key := range controllerKeys(body) {
				found["controller "+key] = true
			}
		}
	})
	for _, key := range documentedKinds(t, "controller.md", "(?m)^\\| `([a-z])`") {
		if !found["controller "+key] {
			found["controller "+key] = false
		}
	}
	placeholder := regexp.MustCompile(`<[^>]+>|\b(N|NS|SUB|TABLE|NUMBER|COMMIT|SEQ|UUID8?)\b|…`)
	for _, list := range []struct{ page, line, before string }{
		{"data-directory.md", `(?m)^    (\S+)  `, "(?m)^node/"},
		{"bucket.md", `(?m)^ *((?:<[^>]+>|[\w/~.-])+)  +\S`, "(?m)^bucket/.*/"},
		{"catalog.md", `(?m)^    (warehouse/\S+)  `, "(?m)^bucket/.*/"},
	} {
		for _, kind := range documentedKinds(t, list.page, list.line) {
			found[kind] = regexp.MustCompile(list.before + placeholder.ReplaceAllString(regexp.QuoteMeta(kind), `[^/\n]+`)).MatchString(names.String())
		}
	}
	absent := readFrozenScript(t, frozenDir, "script.yaml").Absent
	for _, kind := range slices.Sorted(maps.Keys(found)) {
		if !found[kind] && absent[kind] == "" {
			t.Errorf("the frozen data lacks %q: write it in %s/script.yaml, and run 'make freeze'", kind, frozenDir)
		}
	}
	for kind := range absent {
		if _, documented := found[kind]; !documented {
			t.Errorf("docs/formats does not list %q: delete it under 'absent' in script.yaml", kind)
		}
	}
}

func documentedKinds(t *testing.T, pages, pattern string) (kinds []string) {
	paths, err := filepath.Glob("../../docs/formats/" + pages)
	noError(t, err)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		noError(t, err)
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
			kinds = append(kinds, string(match[1]))
		}
	}
	if len(kinds) < 5 {
		t.Fatalf("docs/formats/%s lists only %q: has the form of its list changed?", pages, kinds)
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}

// controllerKeys returns the first letter of each key in a metadata object, as
// docs/formats/cluster-metadata.md describes it.
func controllerKeys(object []byte) (letters []string) {
	b := bytes.NewBuffer(object[bytes.Index(object, []byte("TWCM"))+32:])
	number := func() int {
		n, _ := binary.ReadUvarint(b)
		return int(n)
	}
	b.Next(number() + 12) // tenant, key id and flags
	for range number() {
		letters = append(letters, string(b.Next(number())[:1]))
		b.Next(number())
	}
	return letters
}
