package partition

import (
	"encoding/binary"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// position is the state at one Index of the log, without the producers. It is stored in the group's
// mark (docs/formats/partition-mark.md), where the producers may follow it.
type position struct {
	next     record.Offset // offset of the next record
	logStart record.Offset
	archived record.Offset // end of what the manifest in the bucket covers
	manifest uint64        // its number, 0 for none
	epochs   epochHistory
	floor    ConfigFloor
}

const (
	markMagic   = "TWPM"
	markVersion = 1
	// markProducersMax limits the producers in a mark, in bytes: about 24 producers. If there are more,
	// a start uses the last snapshot and the batches after it.
	markProducersMax = 4 << 10
)

// apply applies a command.
func (p *position) apply(c command) {
	switch c.kind {
	case setLogStart:
		p.logStart = max(p.logStart, c.logStart)
	case setArchived:
		if c.archived >= p.archived || c.archived == 0 {
			// The archived end never moves back, but 0 forgets the archive (ForgetArchive).
			p.archived, p.manifest = c.archived, c.manifest
		}
	case setConfigFloor:
		p.floor = max(p.floor, c.floor)
	}
}

// encode returns a mark without producers: at most 48 + 12*epochsMax bytes, about 48 KiB.
func (p *position) encode() []byte { return seal(p.appendTo(nil)) }

// encodeMark returns the content of a mark at s. It includes the producers if they are few, so that
// a start need not search for them.
func (s *state) encodeMark() []byte {
	if s.producers.encodedBytes(markProducersMax) > markProducersMax {
		return s.position.encode()
	}
	return seal(s.producers.encode(s.position.appendTo(nil)))
}

func (p *position) appendTo(b []byte) []byte {
	b = append(b, markMagic...)
	b = binary.BigEndian.AppendUint16(b, markVersion)
	b = binary.BigEndian.AppendUint16(b, markVersion)
	b = binary.BigEndian.AppendUint32(b, uint32(p.floor))
	b = binary.BigEndian.AppendUint64(b, uint64(p.next))
	b = binary.BigEndian.AppendUint64(b, uint64(p.logStart))
	b = binary.BigEndian.AppendUint64(b, uint64(p.archived))
	b = binary.BigEndian.AppendUint64(b, p.manifest)
	b = binary.BigEndian.AppendUint32(b, uint32(len(p.epochs)))
	for _, e := range p.epochs {
		b = binary.BigEndian.AppendUint32(b, uint32(e.Epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(e.Start))
	}
	return b
}

// decodeMark reads the result of encodeMark or encode. The producers are nil if the mark has none.
func decodeMark(data []byte) (position, *producers, error) {
	const what = "partition mark"
	f, err := unseal(what, data, markMagic, markVersion)
	if err != nil {
		return position{}, nil, err
	}
	p := position{floor: ConfigFloor(f.Uint32()), next: record.Offset(f.Int64()), logStart: record.Offset(f.Int64()), archived: record.Offset(f.Int64()),
		manifest: f.Uint64()}
	for range f.Count32(12) {
		p.epochs = append(p.epochs, logio.EpochStart{Epoch: record.LeaderEpoch(f.Uint32()), Start: record.Offset(f.Int64())})
	}
	var s *producers
	if f.Len() > 0 {
		s = new(decodeProducers(f))
	}
	if err := f.end(what); err != nil {
		return position{}, nil, err
	}
	if p.next < 0 || p.logStart < 0 || p.archived < 0 || p.logStart > p.next || p.archived > p.next {
		return position{}, nil, fmt.Errorf("%w: %s: next %d, log start %d, archived %d", ErrCorrupt, what, p.next, p.logStart, p.archived)
	}
	return p, s, checkEpochs(what, p.epochs)
}

// checkEpochs returns an error if epochs or offsets are not strictly increasing.
func checkEpochs(what string, h []logio.EpochStart) error {
	for i, e := range h {
		if e.Epoch < 0 || e.Start < 0 || i > 0 && (e.Epoch <= h[i-1].Epoch || e.Start <= h[i-1].Start) {
			return fmt.Errorf("%w: %s: epoch %d from offset %d is out of order", ErrCorrupt, what, e.Epoch, e.Start)
		}
	}
	return nil
}
