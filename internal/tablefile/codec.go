package tablefile

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"tidewater/internal/record"
)

// blockDecoder decompresses the blocks of one file.
type blockDecoder struct {
	work   record.Work
	buffer []byte // for zstd, whose blocks need room for the most that they could have
}

// decompress returns a block of at most limit bytes, or errExpands. The block is valid until the
// next call.
func (d *blockDecoder) decompress(codec string, b []byte, limit int) (block []byte, err error) {
	d.work.BeginPart()
	switch codec {
	case "", "null":
		block = b
	case "deflate":
		block, err = io.ReadAll(io.LimitReader(d.work.Inflate(bytes.NewReader(b)), int64(limit)+1))
	case "zstandard":
		if d.buffer, err = d.work.Unzstd(d.buffer[:0], b, limit); errors.Is(err, record.ErrLarge) {
			return nil, errExpands
		}
		block = d.buffer
	case "snappy": // a checksum of the decompressed bytes follows the block
		if n, err := snappy.DecodedLen(b); err != nil || len(b) < 4 {
			return nil, errors.New("bad snappy block")
		} else if n > limit {
			return nil, errExpands
		}
		block, err = snappy.Decode(nil, b[:len(b)-4])
		if err == nil && crc32.ChecksumIEEE(block) != binary.BigEndian.Uint32(b[len(b)-4:]) {
			err = errors.New("bad snappy checksum")
		}
	default:
		return nil, fmt.Errorf("unknown codec %.40q", codec)
	}
	if len(block) > limit {
		return nil, errExpands
	}
	return block, err
}

func compressBlock(codec string, b []byte) ([]byte, error) {
	var out bytes.Buffer
	var w io.WriteCloser
	var err error
	switch codec {
	case "deflate":
		w, err = flate.NewWriter(&out, flate.DefaultCompression)
	case "zstandard":
		w, err = zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1))
	case "snappy":
		return binary.BigEndian.AppendUint32(snappy.Encode(nil, b), crc32.ChecksumIEEE(b)), nil
	default:
		return b, nil
	}
	if err != nil {
		return nil, err
	}
	_, err = w.Write(b)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}
