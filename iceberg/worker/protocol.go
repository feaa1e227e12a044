package worker

import (
	"bufio"
	"encoding/gob"
	"io"
	"log/slog"
	"net"
	"sync/atomic"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema"
	"tidewater/schema/serde"
)

// The broker sends a task. The worker then sends calls, and gets a reply to each except callDone.
// Both ends are the same binary, so the messages are in gob and have no version. Batches and files
// follow their message as plain bytes, which saves copies.

type taskKind uint8

const (
	taskTranslate taskKind = iota
	taskSample
	taskMerge
	taskRetry
	taskChanges
)

// task is a translate.Request or a translate.MergeRequest as plain values.
type task struct {
	Kind taskKind
	// Isolated has the worker announce each batch with callBatch.
	Isolated bool
	User     string // turns.Job.User
	Root     string // of the bucket
	Table    asJSON[translate.Target]
	Dead     asJSON[*translate.Target]

	Settings                       topicconfig.Iceberg
	Invalid                        translate.Action
	EndAtInvalid                   bool
	Ranges                         []taskRange
	RangeBytesMax, RangeRecordsMax int64
	Keys                           *upsert.RoundSeed  // nil if each record adds a row
	Records                        []translate.Packed // of a replay, instead of Ranges

	Schemas asJSON[[]*ice.Schema]
	Files   []taskFile
	Final   bool
}

type taskRange struct {
	ID               record.PartitionID
	From, To, Marked record.Offset
	Decided          translate.OffsetSet
}

type taskFile struct {
	Path        string
	Bytes, Rows int64
	Deleted     []byte // a serialized bitmap, or empty
	Lineage     *translate.Lineage
}

type callKind uint8

// The kinds of calls, with the fields that they use.
const (
	callOffsets callKind = iota // Range
	callRead                    // Range, Read
	callSchema                  // Schema
	callHead                    // Key
	callGet                     // Key, Offset, Bytes
	callPut                     // Key, Bytes, CRC
	callWanted                  // Wanted
	callBatch                   // Batch
	callLog                     // Level, Log
	callDone                    // Result, Wanted; Bytes of upsert.Round.Notes follow
)

type call struct {
	Kind          callKind
	Range         int // an index of task.Ranges
	Read          logio.ReadRequest
	Schema        serde.Ref
	Key           string
	Offset, Bytes int64
	CRC           uint32
	Wanted        []*columns.Type
	Batch         translate.Position
	Level         slog.Level
	Log           []string // the message, then names and values
	Result        *result
}

type reply struct {
	// Err is the text of the call's error. NoSchema says that it is serde.ErrNoSchema, and
	// NotAvailable that it is logio.ErrNotAvailable.
	Err                    string
	NoSchema, NotAvailable bool
	// Bytes is the size of the object for callHead, and else that of the bytes which follow.
	Bytes    int64
	Offsets  logio.Offsets
	Aborted  []logio.AbortedTxn
	Schema   schema.Sources
	TooLarge string // serde.Schema.TooLarge
	Enough   bool   // for callWanted
	// SendFile asks for the bytes of callPut, once for each attempt to upload. Another reply follows.
	SendFile bool
	// RoomBytes is the memory that the other workers leave to this one.
	RoomBytes int64
}

// result is what a task has returned.
type result struct {
	Failure          *failure
	Files, DeadFiles []fileEntry
	Done             []translate.RangeResult
	Sources          []string
	Schemas          map[string]int
	HasRecords       bool
	Retried          translate.Retried
	Changes          []translate.Change
}

// socketBytes lets the sender of one read of a log continue before the receiver has run.
const socketBytes = 2 << 20

// conn is one end of a task's socket, for one caller at a time. After its first error it does
// nothing, so a caller checks err once after several steps.
type conn struct {
	socket  *net.UnixConn
	in      *bufio.Reader // gob reads no further than a message from a reader that has a buffer
	out     *bufio.Writer
	encoder *gob.Encoder
	decoder *gob.Decoder
	err     error
	// waiting is set while this end waits for the other one. Any goroutine may read it.
	waiting atomic.Bool
}

func newConn(socket *net.UnixConn) *conn {
	_ = socket.SetWriteBuffer(socketBytes) // a smaller one only costs time
	c := &conn{socket: socket, in: bufio.NewReader(socket), out: bufio.NewWriter(socket)}
	c.encoder, c.decoder = gob.NewEncoder(c.out), gob.NewDecoder(c.in)
	return c
}

func (c *conn) do(step func() error) {
	if c.err == nil {
		c.waiting.Store(true)
		c.err = step()
		c.waiting.Store(false)
	}
}

// send writes a message and the bytes that follow it.
func (c *conn) send(message any, body ...[]byte) {
	c.do(func() error { return c.encoder.Encode(message) })
	c.do(c.out.Flush)
	c.do(func() error {
		unsent := append(net.Buffers{}, body...) // writing changes the list
		_, err := unsent.WriteTo(c.socket)
		return err
	})
}

// receive reads a message into a zero value.
func (c *conn) receive(message any) { c.do(func() error { return c.decoder.Decode(message) }) }

// fill reads bytes that follow a message.
func (c *conn) fill(p []byte) {
	c.do(func() error {
		_, err := io.ReadFull(c.in, p)
		return err
	})
}
