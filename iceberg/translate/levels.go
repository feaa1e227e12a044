package translate

import "encoding/binary"

// packedMax is the maximum number of values in a bit-packed run, as in files of other writers.
const packedMax = 63 * 8

// appendRuns appends levels or indexes of width bits in Parquet's RLE/bit-packing hybrid encoding.
// Every bit-packed run except the last has a multiple of eight values.
func appendRuns[T int16 | uint16](dst []byte, values []T, width int) []byte {
	packed := 0 // values[packed:i] are to be packed
	for i := 0; i < len(values); {
		end := i + 1
		for end < len(values) && values[end] == values[i] {
			end++
		}
		// Fewer than eight equal values are not worth an RLE run, except at the end. Add a whole group of
		// eight to the pending bit-packed run, so that it never needs padding before a later run.
		if end-i < 8 && end < len(values) {
			i = min(i+8, len(values))
			if i-packed == packedMax {
				dst, packed = appendPacked(dst, values[packed:i], width), i
			}
			continue
		}
		// Write the pending bit-packed values, then the RLE run: its length with the low bit clear, and its
		// value in one or two bytes.
		dst = appendPacked(dst, values[packed:i], width)
		dst = binary.AppendUvarint(dst, uint64(end-i)<<1)
		dst = append(dst, byte(values[i]))
		if width > 8 {
			dst = append(dst, byte(uint16(values[i])>>8))
		}
		i, packed = end, end
	}
	return appendPacked(dst, values[packed:], width)
}

// appendPacked appends one bit-packed run. It pads the last group of eight values with zeros.
func appendPacked[T int16 | uint16](dst []byte, values []T, width int) []byte {
	if len(values) == 0 {
		return dst
	}
	// The header is the number of groups, with the low bit set. Each group takes width bytes.
	groups := (len(values) + 7) / 8
	dst = binary.AppendUvarint(dst, uint64(groups)<<1|1)
	end := len(dst) + groups*width
	bits, n := uint64(0), 0 // the n bits that are not written yet
	for _, v := range values {
		bits |= uint64(uint16(v)) << n
		if n += width; n >= 32 {
			dst = binary.LittleEndian.AppendUint32(dst, uint32(bits))
			bits, n = bits>>32, n-32
		}
	}
	// Write the remaining bits, then the padding.
	for ; len(dst) < end; bits >>= 8 {
		dst = append(dst, byte(bits))
	}
	return dst
}
