package cluster

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"tidewater/internal/wire"
)

// The header of the metadata snapshot; docs/formats/cluster-metadata.md.
const (
	metadataMagic         = "TWCM"
	metadataVersion       = 1
	metadataReaderVersion = 1
	metadataTenant        = "default"
)

// EncodeWithSecrets returns the whole view in the form of Export. Only brokers may see it.
func (v *View) EncodeWithSecrets() []byte {
	// A buffer that grows in steps would allocate five times the size.
	const frameBytes = 128
	size, _ := v.size()
	b := append(make([]byte, 0, frameBytes+size), metadataMagic...)
	b = binary.BigEndian.AppendUint16(b, metadataVersion)
	b = binary.BigEndian.AppendUint16(b, metadataReaderVersion)
	b = append(b, v.identity.ClusterID[:]...)
	b = binary.BigEndian.AppendUint64(b, v.identity.Incarnation)
	b = wire.AppendBytes(b, metadataTenant)
	b = binary.BigEndian.AppendUint64(b, 0) // key id: clear
	b = binary.BigEndian.AppendUint32(b, 0) // flags
	keys := v.keys()
	b = binary.AppendUvarint(b, uint64(len(keys)))
	for _, k := range keys {
		b = wire.AppendBytes(b, k)
		b = wire.AppendBytes(b, v.stored(k))
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// DecodeView reads what Export wrote. The error is ErrFormat.
func DecodeView(b []byte) (*View, error) {
	const fixed = 4 + 2 + 2 + 16 + 8
	if len(b) < fixed+4 || string(b[:4]) != metadataMagic {
		return nil, fmt.Errorf("%w: not a cluster metadata snapshot", ErrFormat)
	}
	if version, reader := binary.BigEndian.Uint16(b[4:]), binary.BigEndian.Uint16(b[6:]); version < 1 || reader > metadataVersion {
		return nil, fmt.Errorf("%w: cluster metadata snapshot has version %d for readers from %d on, this build reads %d",
			ErrFormat, version, reader, metadataVersion)
	}
	body, sum := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	if got := crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)); got != sum {
		return nil, fmt.Errorf("%w: cluster metadata snapshot: CRC-32C is %08x, trailer says %08x", ErrFormat, got, sum)
	}
	header := Identity{ClusterID: [16]byte(b[8:24]), Incarnation: binary.BigEndian.Uint64(b[24:])}
	r := wire.NewReader(body[fixed:])
	tenant := string(r.Bytes())
	var rest [12]byte
	if copy(rest[:], r.Take(len(rest))); r.Err() != nil {
		return nil, fmt.Errorf("%w: header of cluster metadata snapshot: %w", ErrFormat, r.Err())
	}
	if tenant != metadataTenant || rest != [12]byte{} {
		return nil, fmt.Errorf("%w: cluster metadata snapshot: tenant %q, key id and flags %x are not known to this build", ErrFormat, tenant, rest)
	}
	v, err := decodePairs(&r)
	if err != nil {
		return nil, fmt.Errorf("decode cluster metadata snapshot: %w", err)
	}
	if v.identity != header {
		return nil, fmt.Errorf("%w: cluster metadata snapshot: header and body name different clusters", ErrFormat)
	}
	return v, nil
}

func decodePairs(r *wire.Reader) (*View, error) {
	v := emptyView()
	last, hasCounters := "", false
	for range r.Count(1) {
		key, value := string(r.Bytes()), r.Bytes()
		if r.Err() != nil {
			break
		}
		if key <= last {
			return nil, fmt.Errorf("%w: keys are not sorted", ErrFormat)
		}
		if err := v.load(key, value); err != nil {
			return nil, err
		}
		last, hasCounters = key, hasCounters || key[0] == metaValue.letter
	}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	if !hasCounters {
		return nil, fmt.Errorf("%w: identity and counters are missing", ErrFormat)
	}
	return &v, nil
}
