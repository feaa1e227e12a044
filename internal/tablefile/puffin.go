package tablefile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/iceberg-go/puffin"
	"github.com/apache/iceberg-go/table/dv"
)

const (
	puffinMagic = "PFA1"
	// puffinFooterMax limits the text and the weight of a footer. That is enough for 40,000 vectors.
	puffinFooterMax = 16 << 20
	// The memory for each byte and each value of a footer. Any value in the list of blobs, even a
	// digit, becomes a struct of 88 bytes in a slice that grows by copying.
	puffinByteCost, puffinValueCost = 8, 200
	// vectorBytesMax limits a stored deletion vector. It has at most a bit for each of RowsMax rows.
	vectorBytesMax = 64 << 20
	// puffinTailBytes is how much the library reads to find the footer.
	puffinTailBytes = 8 << 10
)

// puffinView passes on the footer of a Puffin file, and its deletion vectors.
type puffinView struct {
	rows    *Rows
	body    *io.SectionReader
	tail    bufferedRange
	vectors [][2]int64 // offset and length
}

func openPuffinView(rows *Rows, body *io.SectionReader) (*puffinView, error) {
	// A file ends with "PFA1", its footer, the footer's size, flags, and "PFA1".
	end, err := readAt(body, body.Size()-12, 12)
	if err != nil {
		return nil, err
	}
	length := int64(binary.LittleEndian.Uint32(end))
	if length > min(puffinFooterMax, body.Size()-16) || binary.LittleEndian.Uint32(end[4:]) != 0 {
		return nil, refused(fmt.Errorf("its footer is compressed, or has more than %d MiB", puffinFooterMax>>20))
	}
	if err := rows.check(func() error { return rows.expectFooter(length * puffinByteCost) }); err != nil {
		return nil, err
	}
	v := &puffinView{rows: rows, body: body, tail: bufferedRange{at: max(body.Size()-max(length+16, puffinTailBytes), 0)}}
	if v.tail.bytes, err = readAt(body, v.tail.at, body.Size()-v.tail.at); err != nil {
		return nil, err
	}
	footerEnd := int64(len(v.tail.bytes) - len(end))
	copy(v.tail.bytes[footerEnd:], end) // the object may have been replaced
	return v, rows.check(func() error { return v.listVectors(v.tail.bytes[footerEnd-length : footerEnd]) })
}

// listVectors decodes the footer. The caller holds Rows.mu.
func (v *puffinView) listVectors(footer []byte) error {
	size := Measure(footer)
	if size.Weight > v.rows.plan.limit(puffinFooterMax) {
		return errors.New("its footer has too many values")
	}
	decoded, longest := int64(len(footer))*puffinByteCost+size.Values*puffinValueCost, int64(0)
	if err := v.rows.expectFooter(decoded); err != nil {
		return err
	}
	r, err := puffin.NewReader(io.NewSectionReader(puffinEnds{v.tail}, 0, v.body.Size()))
	if err != nil {
		return err
	}
	for _, blob := range r.Blobs() {
		if blob.Type != puffin.BlobTypeDeletionVector {
			continue
		}
		if limit := v.rows.plan.limit(vectorBytesMax); blob.Length > limit {
			return fmt.Errorf("a deletion vector has more than %d MiB", limit>>20)
		}
		v.vectors, longest = append(v.vectors, [2]int64{blob.Offset, blob.Length}), max(longest, blob.Length)
	}
	// The library and the store each allocate a vector before the view can check it.
	return v.rows.expect(decoded + 2*longest)
}

// puffinEnds is a Puffin file without its blobs.
type puffinEnds struct{ tail bufferedRange }

// ReadAt implements io.ReaderAt.
func (e puffinEnds) ReadAt(p []byte, at int64) (int, error) {
	if !(bufferedRange{bytes: []byte(puffinMagic)}).copyTo(p, at) && !e.tail.copyTo(p, at) {
		return 0, refused(errOutside)
	}
	return len(p), nil
}

func (v *puffinView) size() int64 { return v.body.Size() }

func (v *puffinView) release() {}

func (v *puffinView) read(p []byte, at int64) error {
	if !slices.Contains(v.vectors, [2]int64{at, int64(len(p))}) {
		return fill(puffinEnds{v.tail}, p, at)
	}
	// A vector may have the same range as a read of the footer, which must return the checked bytes.
	if !v.tail.copyTo(p, at) {
		if err := fill(v.body, p, at); err != nil {
			return err
		}
	}
	return v.rows.check(func() error {
		positions, err := vectorEnd(p)
		if err != nil {
			return err
		}
		if positions > RowsMax || v.rows.plan.FileRows > RowsMax {
			return fmt.Errorf("a deletion vector is for more than %d rows", RowsMax)
		}
		// The library keeps the vector, expands it to bits, and makes a mask for the data file.
		if err := v.rows.reserve(0, 2*int64(len(p))+positions/8+max(v.rows.plan.FileRows, 0)/8); err != nil {
			return err
		}
		// A malformed vector panics here, and not in a goroutine of the library.
		vector, err := dv.DeserializeDV(p, -1)
		if err != nil {
			return err
		}
		// The library accepts runs that overlap. Four bytes then cost a reader 65,536 steps.
		if vector.Cardinality() > positions {
			return errors.New("a deletion vector repeats its positions")
		}
		vector.KeepMaskBytes(v.rows.plan.FileRows)
		return nil
	})
}

// vectorEnd returns a number that is above all positions of a deletion vector.
//
//	length, magic │ number of bitmaps │ upper half of the positions │ cookie │ ... │ keys and counts
//	      8       │         8         │              4              │   4    │     │ 4 for each container
func vectorEnd(blob []byte) (end int64, _ error) {
	const cookieWithRuns = 12347
	errVector, number := errors.New("a deletion vector is malformed, or has positions that no file has"), binary.LittleEndian
	if len(blob) >= 16 && number.Uint64(blob[8:]) == 0 {
		return 0, nil
	}
	if len(blob) < 28 || number.Uint64(blob[8:]) != 1 || number.Uint32(blob[16:]) != 0 {
		return 0, errVector
	}
	// The number of containers follows the cookie. With runs it is in the cookie, and a bit for each
	// container follows.
	containers, keys := int64(number.Uint32(blob[24:])), int64(28)
	if number.Uint16(blob[20:]) == cookieWithRuns {
		containers = int64(number.Uint16(blob[22:])) + 1
		keys = 24 + (containers+7)/8
	}
	if keys+4*containers > int64(len(blob)) {
		return 0, errVector
	}
	for i := range containers {
		// The library accepts a repeated key. Each container can grow to 8 KiB, so end would
		// not bound their memory.
		start := int64(number.Uint16(blob[keys+4*i:])) << 16
		if start < end {
			return 0, errVector
		}
		end = start + 1<<16
	}
	return end, nil
}
