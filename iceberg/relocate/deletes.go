package relocate

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/scan"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// A delete file names its data files by their paths. If one of these keeps the old bucket, the
// deleted rows come back, and no reader reports an error. The paths are in three places:
//
//	position delete file   in each row         the file is written again
//	Puffin file            in the footer       the vectors keep their offsets
//	manifest entry         in bounds and referenced_data_file; it also has the file's size
//
// Objects are rewritten in any order, so a delete file is recognized by its contents. One that
// cannot be rewritten may be an orphan, and is copied as it is. A manifest that lists it as live
// fails the move.

const (
	parquetMagic, puffinMagic = "PAR1", "PFA1"
	// deleteBytesMax bounds a delete file in memory, before and after it is rewritten.
	deleteBytesMax = 256 << 20
)

// deleteFile is what a manifest entry says about a rewritten delete file.
type deleteFile struct {
	size int64
	// first and last are the lowest and the highest path in a position delete file.
	first, last string
}

// rewrites reports whether the paths inside an object change.
func (r *Rewriter) rewrites(key string) bool {
	return r.From != r.To && strings.Contains(key, warehouse) && !r.leftBehind(key)
}

// Verbatim reports whether a Parquet file, or any object of over 256 MiB, has the same bytes in the
// new bucket. It reads only the footer. Metadata of that size are an error.
func (r *Rewriter) Verbatim(ctx context.Context, key string, size int64) (bool, error) {
	if !r.rewrites(key) {
		return true, nil
	}
	if size > deleteBytesMax {
		if strings.HasSuffix(key, ".metadata.json") || isManifest(key) {
			return false, withRemedy(key, fmt.Errorf("it has more than %d MiB; if no table needs it, delete it", deleteBytesMax>>20))
		}
		return true, nil
	}
	is, err := isPositionDeletes(objectReader(func(at, n int64) ([]byte, error) { return r.Store.Get(ctx, key, at, n) }), size)
	return !is, err
}

// objectReader reads ranges of an object.
type objectReader func(at, n int64) ([]byte, error)

// ReadAt implements io.ReaderAt.
func (read objectReader) ReadAt(p []byte, at int64) (int, error) {
	got, err := read(at, int64(len(p)))
	if err == nil && len(got) < len(p) {
		err = io.ErrUnexpectedEOF
	}
	return copy(p, got), err
}

// isPositionDeletes reports whether a file is Parquet with the path column of position deletes. The
// error is that of body.
func isPositionDeletes(body io.ReaderAt, size int64) (bool, error) {
	ids, err := tablefile.ColumnIDs(body, size)
	if errors.Is(err, tablefile.ErrRefused) {
		return false, nil
	}
	return slices.Contains(ids, deletes.FieldPath), err
}

// deletesOrSame returns the new bytes of a Parquet or Puffin file.
func (r *Rewriter) deletesOrSame(ctx context.Context, body []byte) ([]byte, error) {
	rewritten, _, err := r.deletes(ctx, body)
	if err != nil {
		return body, ctx.Err()
	}
	return rewritten, nil
}

// deletes rewrites a position delete file or a Puffin file. Any other file is an error.
func (r *Rewriter) deletes(ctx context.Context, body []byte) ([]byte, deleteFile, error) {
	if len(body) > deleteBytesMax {
		return nil, deleteFile{}, fmt.Errorf("it has more than %d MiB", deleteBytesMax>>20)
	}
	if bytes.HasPrefix(body, []byte(puffinMagic)) {
		body, err := r.puffin(body)
		return body, deleteFile{size: int64(len(body))}, err
	}
	if is, _ := isPositionDeletes(bytes.NewReader(body), int64(len(body))); !is { // memory does not fail
		return nil, deleteFile{}, errors.New("it is neither a Puffin file nor a position delete file in Parquet")
	}
	return r.positions(ctx, body)
}

// puffin rewrites the footer of a Puffin file.
//
//	"PFA1" │ blobs │ "PFA1" │ JSON │ size of the JSON (4) │ flags (4) │ "PFA1"
func (r *Rewriter) puffin(body []byte) ([]byte, error) {
	end := len(body) - 12
	if end < 8 || string(body[end+8:]) != puffinMagic {
		return nil, errors.New("it has no footer")
	}
	size, flags := int64(binary.LittleEndian.Uint32(body[end:])), binary.LittleEndian.Uint32(body[end+4:])
	if size > int64(end-8) || flags != 0 {
		return nil, errors.New("its footer is compressed or malformed")
	}
	start := end - int(size)
	footer := r.metadata(body[start:end])
	out := append(bytes.Clone(body[:start]), footer...)
	return append(binary.LittleEndian.AppendUint32(out, uint32(len(footer))), body[end+4:]...), nil
}

// positions writes the rows of a position delete file again. The optional column "row", which has
// copies of the deleted rows, is left out.
func (r *Rewriter) positions(ctx context.Context, body []byte) (_ []byte, f deleteFile, _ error) {
	fs := tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://memory"}
	location := fs.Location("deletes.parquet")
	if err := fs.Write(ctx, location, body); err != nil {
		return nil, f, err
	}
	out := deletes.NewEncoder()
	var from, to string // the path of the previous row
	err := scan.ReadPositions(ctx, fs, location, func(old string, position int64) error {
		if len(old) > tablefile.PathBytesMax {
			return fmt.Errorf("it has a path of more than %d bytes", tablefile.PathBytesMax)
		}
		if old != from {
			from = strings.Clone(old)
			_, to, _ = r.moved(from)
			if f.last = max(f.last, to); f.first == "" || to < f.first {
				f.first = to
			}
		}
		if out.Size() > deleteBytesMax {
			return fmt.Errorf("it would have more than %d MiB", deleteBytesMax>>20)
		}
		return out.Add(to, position)
	})
	if err == nil {
		body, err = out.Close()
	}
	f.size = int64(len(body))
	return body, f, err
}

// entry is what a manifest says about one file.
type entry struct {
	status, content int64
	key             string // empty if the file does not move
}

// liveDeletes reports whether the entry is of a live file that deletes rows by position. The file
// of a deleted entry may leave the bucket at any time, and the manifest must not depend on that.
func (e entry) liveDeletes() bool {
	return e.content == int64(ice.EntryContentPosDeletes) && e.status != int64(ice.EntryStatusDELETED)
}

// describeDeletes gives the entries of delete files in a manifest their new sizes and bounds.
func (r *Rewriter) describeDeletes(ctx context.Context, manifest []byte, entries []entry) ([]byte, error) {
	files := make([]*deleteFile, len(entries))
	for i, e := range entries {
		if !e.liveDeletes() {
			continue
		}
		f, err := r.describe(ctx, e.key)
		if errors.Is(err, objstore.ErrNotFound) {
			continue // only expired snapshots have this manifest
		} else if err != nil {
			return nil, fmt.Errorf("delete file %s: %w", path.Base(e.key), err)
		}
		files[i] = &f
	}
	at := -1
	return tablefile.Edit(manifest, tablefile.Edits{
		Entry: func() { at++ },
		Number: func(field string, value int64) (int64, error) {
			if files[at] != nil && field == "data_file.file_size_in_bytes" {
				return files[at].size, nil
			}
			return value, nil
		},
		// A writer may have shortened the bounds, so they are not always paths. Use the exact ones.
		Bound: func(field string, column int64, value []byte) []byte {
			switch f := files[at]; {
			case f == nil || column != deletes.FieldPath:
				return value
			case f.first == "": // a deletion vector
				_, to, _ := r.moved(string(value))
				return []byte(to)
			case field == "data_file.lower_bounds":
				return []byte(f.first)
			default:
				return []byte(f.last)
			}
		},
	})
}

// describe returns what a delete file is in the new bucket.
func (r *Rewriter) describe(ctx context.Context, key string) (deleteFile, error) {
	if !r.rewrites(key) {
		return deleteFile{}, errors.New("it is outside the warehouse, so it would keep the old paths")
	}
	if f, ok := r.deleteFiles.get(key); ok {
		return f, nil
	}
	body, err := r.Store.Get(ctx, key, 0, deleteBytesMax+1)
	if err != nil {
		return deleteFile{}, err
	}
	_, f, err := r.deletes(ctx, body)
	if err != nil {
		return f, fmt.Errorf("%w: remove it with 'tidewater table optimize' or an engine, and expire the old snapshots", err)
	}
	r.deleteFiles.put(key, f)
	return f, nil
}
