package handshake

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// records returns records with bodies of these sizes.
func records(sizes ...int) (b []byte) {
	for i, size := range sizes {
		b = binary.BigEndian.AppendUint16(append(b, 23, 3, 3), uint16(size))
		b = append(b, bytes.Repeat([]byte{byte(i)}, size)...)
	}
	return b
}

// Whatever the sizes of records and reads are, all bytes arrive, and no read passes the end of a
// large record.
func TestLargeRecordsArePassedAlone(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	sizes := make([]int, 2000)
	for i := range sizes {
		sizes[i] = random.IntN(1 << random.IntN(15))
	}
	sent := records(sizes...)
	var r recordReader
	var got []byte
	from, b, stops := bytes.NewReader(sent), make([]byte, 1<<16), map[int]bool{}
	for range len(sent) {
		n, err := r.read(from, b[:1+random.IntN(1<<random.IntN(16))])
		if errors.Is(err, io.EOF) {
			break
		}
		got, r.completed = append(got, b[:n]...), 0
		stops[len(got)] = true
	}
	if !bytes.Equal(got, sent) {
		t.Fatalf("the %d bytes differ from the %d that were sent", len(got), len(sent))
	}
	end := 0
	for i, size := range sizes {
		if end += recordHeaderBytes + size; size > firstReadBytes && !stops[end] {
			t.Fatalf("a read has passed the end of record %d, which has %d bytes", i, size)
		}
	}
}

// A bytes.Buffer reuses its start only when it is empty. Reads could always end in a header.
func TestReadsReturnToTheBoundariesOfRecords(t *testing.T) {
	const size = firstReadBytes - recordHeaderBytes
	var r recordReader
	from, b := bytes.NewReader(records(size-1, size, size, size)), make([]byte, 1<<16)
	for range 3 {
		if _, err := r.read(from, b); err != nil {
			t.Fatal(err)
		}
	}
	if r.headerLen != 0 || r.bodyLeft != 0 {
		t.Errorf("the third read has ended within a record: %+v", r)
	}
}

// A client staged 19 KiB of a handshake message on each of 6,400 connections. 34 further bytes made
// all buffers double, and a broker with 1 GiB took 1,193 MiB.
func TestRecordsWithoutDataEndTheConnection(t *testing.T) {
	for want, sent := range map[error][]byte{errNoData: records(9500, 9500), io.EOF: records(22, 22, 16000)[:16000]} {
		var r recordReader
		var err error
		from, b := bytes.NewReader(sent), make([]byte, 1<<16)
		for i := 0; i < 100 && err == nil; i++ {
			_, err = r.read(from, b)
		}
		if !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

// A broker becomes trusted after its handshake. The reader may hold a header at that moment.
func TestTrustedClientLosesNoHeldBytes(t *testing.T) {
	sent := records(600, 600)
	var r recordReader
	var got []byte
	from, b := bytes.NewReader(sent), make([]byte, 1<<16)
	for i := range 5 {
		r.trusted = i >= 2
		n, _ := r.read(from, b)
		got = append(got, b[:n]...)
	}
	if !bytes.Equal(got, sent) {
		t.Errorf("the %d bytes differ from the %d that were sent", len(got), len(sent))
	}
}

func TestHandshakeReadsLittleAheadAfterItsFirstRecord(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	go func() {
		defer near.Close()
		_, _ = near.Write(records(100))
		_, _ = near.Write(records(100, 8000))
	}()
	c := &limitedConn{turnConn: turnConn{Conn: far, limiter: NewLimiter(), life: t.Context()}, bytesLeft: handshakeBytesMax}
	defer c.end()
	for _, want := range []int{recordHeaderBytes + 100, firstReadBytes} {
		if n, err := c.Read(make([]byte, 1<<16)); n != want || err != nil {
			t.Errorf("read %d bytes, want %d: %v", n, want, err)
		}
	}
}
