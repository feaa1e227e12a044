package partition

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"tidewater/internal/wire"
)

var (
	// ErrCorrupt: stored state of a partition is damaged. The replica does not start from it.
	ErrCorrupt = errors.New("partition state is corrupt")
	// ErrVersion: stored state needs a newer build. The caller stops and reports it.
	ErrVersion = errors.New("partition state has an unsupported format version")
)

// sumBytes is the size of the CRC-32C that ends each stored form.
const sumBytes = 4

// seal appends the checksum of b.
func seal(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// unseal checks magic, checksum and versions of what, and returns the fields in between. Each form
// begins with magic (4), format version (2) and minimum reader version (2).
func unseal(what string, b []byte, magic string, version uint16) (*fields, error) {
	if len(b) < len(magic)+4+sumBytes || string(b[:len(magic)]) != magic {
		return nil, fmt.Errorf("%w: %s: read %x, expected %q", ErrCorrupt, what, b[:min(len(b), 8)], magic)
	}
	body := b[:len(b)-sumBytes]
	got, want := crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)), binary.BigEndian.Uint32(b[len(body):])
	if got != want {
		return nil, fmt.Errorf("%w: %s: CRC-32C is %08x, expected %08x", ErrCorrupt, what, got, want)
	}
	at := len(magic)
	if least := binary.BigEndian.Uint16(b[at+2:]); least > version {
		return nil, fmt.Errorf("%w: %s has version %d and needs a reader of version %d, this one has %d",
			ErrVersion, what, binary.BigEndian.Uint16(b[at:]), least, version)
	}
	return &fields{wire.NewReader(body[at+4:])}, nil
}

// fields reads the fields of a stored form.
type fields struct{ wire.Reader }

// end returns an error unless every field did fit and nothing is left.
func (f *fields) end(what string) error {
	if err := f.End(); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrCorrupt, what, err)
	}
	return nil
}
