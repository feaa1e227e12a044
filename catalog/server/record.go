package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"

	"tidewater/catalog"
)

// Formats: docs/formats/catalog.md.
const (
	tableFormat     = "tidewater.catalog.table"
	namespaceFormat = "tidewater.catalog.namespace"
	recordVersion   = 1
	recordBytesMax  = 1 << 20
	crcMark         = "\ncrc32c "
)

// errCorrupt: an object of the catalog was damaged or changed.
var errCorrupt = errors.New("catalog object is corrupt")

// record is one numbered object: the state of a name from this number on.
type record struct {
	Format      string `json:"format"`
	Version     int    `json:"version"`
	MinReader   int    `json:"min-reader"`
	Cluster     string `json:"cluster"`
	Incarnation uint64 `json:"incarnation"`
	Tenant      string `json:"tenant"`
	Key         int    `json:"key"`   // id of the encryption key; 0 is clear
	Flags       uint64 `json:"flags"` // none yet
	Number      uint64 `json:"number"`
	// Commit is unique for each write. So a writer that got no reply recognises its own object.
	Commit string `json:"commit"`
	// Dropped: the name is free again. The series continues when the name is used again.
	Dropped bool `json:"dropped,omitempty"`

	// Of a table: where its metadata is, and its uuid.
	Metadata string `json:"metadata,omitempty"`
	Table    string `json:"table-uuid,omitempty"`
	// View: Metadata and Table are those of a view (views.go).
	View bool `json:"view,omitempty"`
	// MetadataIn says where the metadata file was when it got its first pointer: inLocation or
	// elsewhere (location.go).
	MetadataIn string `json:"metadata-in,omitempty"`
	// Topic is the name of the topic whose ACLs apply to the table (owner.go).
	Topic string `json:"topic,omitempty"`
	// RenamedTo is set together with Dropped if the table has a new name: the levels of the namespace,
	// and the name.
	RenamedTo []string `json:"renamed-to,omitempty"`
	// Rename is the id of a rename, in the records of both names.
	Rename string `json:"rename,omitempty"`

	// AtOnce is set in a purge object whose table's files need no time of grace.
	AtOnce bool `json:"at-once,omitempty"`

	// Of a namespace.
	Properties map[string]string `json:"properties,omitempty"`

	// corrupt says why the object could not be decoded. Then only Number is known.
	corrupt error
}

// pointLike makes r name the metadata that another record names.
func (r *record) pointLike(other record) {
	r.Metadata, r.Table, r.MetadataIn, r.View = other.Metadata, other.Table, other.MetadataIn, other.View
}

// kind returns what a pointer names, or named until it was dropped. A corrupt one is a table's.
func (r record) kind() kind {
	if r.View {
		return aView
	}
	return aTable
}

// holds reports whether a pointer gives its name to a table, or to a view.
func (r record) holds(k kind) bool { return r.Number != 0 && !r.Dropped && r.kind() == k }

func (r record) encode() ([]byte, error) {
	b, err := json.Marshal(r)
	if err != nil {
		return nil, fmt.Errorf("encode catalog object: %w", err)
	}
	b = append(b, fmt.Sprintf("%s%08x\n", crcMark, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))...)
	if len(b) > recordBytesMax {
		return nil, fmt.Errorf("%w: its object would have %d bytes, and %d are the limit: use fewer or shorter properties",
			catalog.ErrInvalid, len(b), recordBytesMax)
	}
	return b, nil
}

// decodeRecord decodes an object of the given format. The error for another format names it.
func decodeRecord(b []byte, format string) (record, error) {
	if len(b) > recordBytesMax {
		return record{}, fmt.Errorf("%w: it has more than %d bytes", errCorrupt, recordBytesMax)
	}
	i := bytes.LastIndex(b, []byte(crcMark))
	if i < 0 {
		return record{}, fmt.Errorf("%w: no checksum", errCorrupt)
	}
	body, tail := b[:i], b[i+len(crcMark):]
	want, err := strconv.ParseUint(string(bytes.TrimSuffix(tail, []byte("\n"))), 16, 32)
	if got := crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)); err != nil || uint64(got) != want {
		return record{}, fmt.Errorf("%w: checksum is %q, computed %08x", errCorrupt, tail, got)
	}
	var r record
	if err := json.Unmarshal(body, &r); err != nil {
		return record{}, fmt.Errorf("%w: %w", errCorrupt, err)
	}
	switch {
	case r.Format != format:
		return record{}, fmt.Errorf("%w: format is %q, want %q", errCorrupt, r.Format, format)
	case r.MinReader > recordVersion:
		return record{}, fmt.Errorf("catalog object has version %d and needs a reader of version %d; this one reads up to %d",
			r.Version, r.MinReader, recordVersion)
	case r.Key != 0:
		return record{}, fmt.Errorf("catalog object is encrypted with key %d, which this reader does not have", r.Key)
	case r.Number == 0:
		return record{}, fmt.Errorf("%w: number is 0", errCorrupt)
	}
	return r, nil
}
