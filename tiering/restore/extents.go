package restore

import (
	"encoding/binary"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/wire"
	"tidewater/tiering/manifest"
)

// piece locates contiguous batches of one partition in a tail object.
type piece struct {
	// The batches cover the offsets [Base, Next). Both are equal if there are none.
	Base, Next record.Offset
	Length     int64
	crc        uint32
	object     uint32 // index in tails.objects
	position   int64  // from the first byte of the object
	scratch    int64  // position of a copy in the workspace, -1 for none
}

// batches verifies and splits the bytes of the piece.
func (p *piece) batches(id record.PartitionID, data []byte) ([][]byte, error) {
	return (&manifest.Extent{Partition: id, Base: p.Base, Next: p.Next, CRC: p.crc}).Batches(data)
}

// extent is one partition's part of one tail object. See manifest.Extent.
type extent struct {
	piece
	Epoch                               record.LeaderEpoch
	HighWatermark, LastStable, LogStart record.Offset
	Open                                []logio.OpenTransaction
	// damage is set once a read of the batches has found them corrupt.
	damage error
}

// holds reports whether the extent has the batch that contains offset o, unless it turns out to be
// damaged.
func (x *extent) holds(o record.Offset) bool {
	return x.Length > 0 && x.damage == nil && x.Base <= o && o < x.Next
}

// There may be millions of extents, so they wait in the workspace, too. Only the process that has
// encoded them decodes them.

func appendInts(b []byte, values ...int64) []byte {
	for _, v := range values {
		b = binary.BigEndian.AppendUint64(b, uint64(v))
	}
	return b
}

func (p *piece) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, p.crc), p.object)
	return appendInts(b, int64(p.Base), int64(p.Next), p.Length, p.position, p.scratch)
}

func decodePiece(r *wire.Reader) piece {
	return piece{crc: r.Uint32(), object: r.Uint32(), Base: record.Offset(r.Int64()), Next: record.Offset(r.Int64()),
		Length: r.Int64(), position: r.Int64(), scratch: r.Int64()}
}

func (x *extent) appendTo(b []byte) []byte {
	b = appendInts(x.piece.appendTo(b), int64(x.Epoch), int64(x.HighWatermark), int64(x.LastStable), int64(x.LogStart), int64(len(x.Open)))
	for _, o := range x.Open {
		b = appendInts(b, o.ProducerID, int64(o.FirstOffset), o.Began)
	}
	return b
}

// extentDecoder decodes the extents of one partition. Each of them repeats all open transactions,
// which can add up to gigabytes. So only the first extent of a leader keeps each one.
type extentDecoder struct {
	seen map[reportedOpen]bool
	// openUntil says up to which offset, exclusive, each transaction is known to be open.
	openUntil map[TransactionStart]record.Offset
}

type reportedOpen struct {
	logio.OpenTransaction
	by record.LeaderEpoch
}

func (d extentDecoder) decode(r *wire.Reader) extent {
	x := extent{piece: decodePiece(r), Epoch: record.LeaderEpoch(r.Int64()),
		HighWatermark: record.Offset(r.Int64()), LastStable: record.Offset(r.Int64()), LogStart: record.Offset(r.Int64())}
	for range r.Int64() {
		o := logio.OpenTransaction{ProducerID: r.Int64(), FirstOffset: record.Offset(r.Int64()), Began: r.Int64()}
		if report := (reportedOpen{o, x.Epoch}); !d.seen[report] {
			d.seen[report], x.Open = true, append(x.Open, o)
		}
		at := TransactionStart{o.ProducerID, o.FirstOffset}
		d.openUntil[at] = max(d.openUntil[at], x.Next)
	}
	return x
}

// block is a list of encoded pieces or extents in the workspace.
type block struct {
	place
	crc uint32
}

func (w *Workspace) writeBlock(p []byte) (block, error) {
	to, err := w.write(p)
	return block{to, manifest.CRC(p)}, err
}

func (w *Workspace) readBlock(b block) ([]byte, error) {
	p := make([]byte, b.bytes)
	if err := w.read(p, b.at); err != nil {
		return nil, err
	}
	if manifest.CRC(p) != b.crc {
		return nil, fmt.Errorf("read scratch file in %s: the disk has changed its bytes at position %d", w.dir, b.at)
	}
	return p, nil
}

// decodeAll appends the values in p to list.
func decodeAll[T any](list []T, p []byte, decode func(*wire.Reader) T) []T {
	for r := wire.NewReader(p); r.Len() > 0 && r.Err() == nil; {
		list = append(list, decode(&r))
	}
	return list
}
