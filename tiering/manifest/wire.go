package manifest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"tidewater/internal/featurelevel"
	"tidewater/internal/wire"
)

// Errors from decoding an object.
var (
	// ErrCorrupt means that an object failed its checksum or validation. The object is not used, and
	// an operator must investigate.
	ErrCorrupt = errors.New("object is corrupt")
	// ErrVersion means that a newer version wrote the object in a format that this version cannot
	// read.
	ErrVersion = errors.New("object needs a newer version to read it")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// CRC returns the CRC-32C of p. All formats in this package use that checksum.
func CRC(p []byte) uint32 { return crc32.Checksum(p, castagnoli) }

// Magics of the objects.
const (
	magicManifest     = "TWmf"
	magicPage         = "TWpg"
	magicBoundary     = "TWbd"
	magicSegment      = "TWsg"
	magicIndex        = "TWix"
	magicTail         = "TWtl"
	magicTailManifest = "TWtm"
	magicSeries       = "TWsr"
	magicRoot         = "TWrt"
	magicMetadata     = "TWmd"
	magicCut          = "TWct"
	magicLosses       = "TWls"
)

// version is the format version of all objects. It is the lowest feature level, so that a reader
// refuses every object below that level.
const version = featurelevel.Min

// Header begins every object.
type Header struct {
	ClusterID   [16]byte
	Incarnation uint32
	Tenant      string // at most 255 bytes
	KeyID       uint32 // 0: not encrypted
	Flags       uint32 // none defined
}

func appendHeader(b []byte, magic string, h Header) []byte {
	b = append(b, magic...)
	b = binary.BigEndian.AppendUint16(b, version)
	b = binary.BigEndian.AppendUint16(b, version) // minimum reader version
	b = append(b, h.ClusterID[:]...)
	b = binary.BigEndian.AppendUint32(b, h.Incarnation)
	b = binary.BigEndian.AppendUint32(b, h.KeyID)
	b = binary.BigEndian.AppendUint32(b, h.Flags)
	b = append(b, byte(len(h.Tenant)))
	return append(b, h.Tenant...)
}

func readHeader(d *decoder, magic string) (Header, error) {
	var h Header
	got := string(d.Take(4))
	written, needed := d.Uint16(), d.Uint16()
	if d.Err() != nil || got != magic {
		return h, fmt.Errorf("%w: magic is %q, want %q", ErrCorrupt, got, magic)
	}
	if needed > version {
		return h, fmt.Errorf("%w: %q version %d, readable from version %d on; this is version %d", ErrVersion, magic, written, needed, version)
	}
	h.ClusterID = d.ID()
	// Some callers verify the checksum later. If only one of the versions is low, that is damage.
	if 0 < needed && max(written, needed) < featurelevel.Min {
		return h, featurelevel.TooOld("cluster " + ClusterName(h.ClusterID) + " in the bucket")
	}
	h.Incarnation, h.KeyID, h.Flags = d.Uint32(), d.Uint32(), d.Uint32()
	h.Tenant = string(d.Take(int(d.Uint8())))
	if d.Err() != nil {
		return h, fmt.Errorf("%w: %q header is cut short", ErrCorrupt, magic)
	}
	if h.KeyID != 0 {
		return h, fmt.Errorf("%w: %q is encrypted with key %d", ErrVersion, magic, h.KeyID)
	}
	return h, nil
}

// unseal checks and strips the checksum that sealFrom appended.
func unseal(b []byte) (*decoder, error) {
	if len(b) < 4 {
		return nil, fmt.Errorf("%w: %d bytes", ErrCorrupt, len(b))
	}
	body := b[:len(b)-4]
	if got, want := CRC(body), binary.BigEndian.Uint32(b[len(b)-4:]); got != want {
		return nil, fmt.Errorf("%w: CRC-32C is %08x, object says %08x", ErrCorrupt, got, want)
	}
	return &decoder{wire.NewReader(body)}, nil
}

// encoder appends big-endian fields; strings carry a 16-bit length, blobs a
// 32-bit one.
type encoder struct{ b []byte }

func (e *encoder) u8(v uint8)   { e.b = append(e.b, v) }
func (e *encoder) u32(v uint32) { e.b = binary.BigEndian.AppendUint32(e.b, v) }
func (e *encoder) u64(v uint64) { e.b = binary.BigEndian.AppendUint64(e.b, v) }
func (e *encoder) i64(v int64)  { e.u64(uint64(v)) }
func (e *encoder) str(s string) {
	e.b = binary.BigEndian.AppendUint16(e.b, uint16(len(s)))
	e.b = append(e.b, s...)
}

func (e *encoder) blob(p []byte) {
	e.u32(uint32(len(p)))
	e.b = append(e.b, p...)
}

// decoder reads the fields that encoder writes.
type decoder struct{ wire.Reader }

func (d *decoder) str() string  { return string(d.Take(int(d.Uint16()))) }
func (d *decoder) blob() []byte { return d.Take(int(d.Uint32())) }

// end returns an error if a field was truncated or bytes remain.
func (d *decoder) end(what string) error {
	if err := d.End(); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrCorrupt, what, err)
	}
	return nil
}
