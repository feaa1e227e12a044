package worker

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/schema"
	"tidewater/schema/serde"
)

// job is a task with all that the broker needs to answer its calls.
type job struct {
	task
	table  *Table
	bytes  int64 // an estimate of its input
	fs     tablefs.FS
	log    *slog.Logger
	ranges []translate.Range
	wanted func([]*columns.Type) (enough bool)
}

// host is the broker's end of one attempt at a job.
type host struct {
	*job
	worker *process
	conn   *conn
	files  tablefs.ReadAhead
	// failed is the error of the last call that has failed.
	failed error
	// batch and file are what the worker has begun last.
	batch *translate.Position
	file  string
	// done and notes are the worker's last call.
	done  call
	notes []byte
}

// serve sends the task, and answers calls until the last one or an error of the socket.
func (h *host) serve(ctx context.Context) {
	h.files = h.fs.ReadAhead()
	h.files.Expect(len(h.Files), func(i int) string { return h.Files[i].Path })
	h.conn.send(&h.task)
	for {
		var c call
		if h.conn.receive(&c); h.conn.err != nil {
			return
		}
		if c.Kind == callDone {
			h.done, h.notes = c, make([]byte, c.Bytes)
			h.conn.fill(h.notes)
			return
		}
		if err := h.answer(ctx, &c); err != nil {
			h.failed = err
			h.reply(reply{Err: err.Error(), NoSchema: errors.Is(err, serde.ErrNoSchema), NotAvailable: errors.Is(err, logio.ErrNotAvailable)})
		}
	}
}

func (h *host) reply(r reply, body ...[]byte) {
	r.RoomBytes = h.worker.roomBytes.Load()
	h.conn.send(&r, body...)
}

// answer sends the reply to a call, unless it returns an error.
func (h *host) answer(ctx context.Context, c *call) (err error) {
	var r reply
	switch c.Kind {
	case callRead:
		return h.readLog(ctx, c)
	case callHead, callGet:
		return h.readFile(ctx, c)
	case callOffsets:
		r.Offsets, err = h.ranges[c.Range].Source.Offsets()
	case callSchema:
		r, err = h.schema(ctx, c.Schema)
	case callPut:
		err = h.writeFile(ctx, c)
	case callWanted:
		r.Enough = h.wanted(c.Wanted)
	case callBatch:
		h.batch = &c.Batch
	case callLog:
		var attrs []slog.Attr
		for pair := range slices.Chunk(c.Log[1:], 2) {
			attrs = append(attrs, slog.String(pair[0], pair[1]))
		}
		h.log.LogAttrs(ctx, c.Level, c.Log[0], attrs...)
	}
	if err == nil {
		h.reply(r)
	}
	return err
}

func (h *host) readLog(ctx context.Context, c *call) error {
	source := h.ranges[c.Range].Source
	if h.Kind == taskSample { // it announces no batches
		h.batch = &translate.Position{Partition: source.ID().Partition, Offset: c.Read.Offset}
	}
	var memory *fair.Reservation
	defer func() { memory.Release() }()
	c.Read.Reserve = func(_ context.Context, bytes int) bool {
		memory.Release() // a read that is repeated asks again
		memory = h.table.Pool.largeBatches.Reserve(ctx, fair.Client{User: turns.JobOf(ctx).User()}, int64(bytes))
		return memory != nil
	}
	got, err := source.Read(ctx, c.Read)
	// A read without its memory is empty, and must not look like the end of the log.
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	h.reply(reply{Offsets: got.Offsets, Aborted: got.Aborted, Bytes: int64(got.Size())}, got.Batches...)
	if got.Release != nil {
		got.Release()
	}
	return nil
}

func (h *host) schema(ctx context.Context, ref serde.Ref) (r reply, _ error) {
	s, err := h.table.Schemas(ctx, ref)
	if err != nil {
		return r, err
	}
	if r.Schema = (schema.Sources{Language: s.Language, Text: s.Text, References: s.References}); s.TooLarge != nil {
		r.TooLarge = s.TooLarge.Error()
	}
	return r, nil
}

func (h *host) readFile(ctx context.Context, c *call) (err error) {
	for _, f := range h.Files {
		if key, _ := h.fs.Key(f.Path); key == c.Key {
			h.file = f.Path
		}
	}
	var info objstore.Info
	var body []byte
	switch {
	case c.Kind == callHead:
		info, err = h.files.Store.Head(ctx, c.Key)
	case c.Offset == 0: // it may have been read ahead
		body, err = h.files.Store.Get(ctx, c.Key, 0, c.Bytes)
	default:
		// Nearly all bytes of a busy table pass here. They must not become garbage in the broker's heap.
		buffer, n := buffers.Get().(*[]byte), 0
		defer buffers.Put(buffer)
		n, err = objstore.GetInto(ctx, h.fs.Store, c.Key, c.Offset, resize(buffer, c.Bytes), func(int) {})
		body = (*buffer)[:n]
	}
	if err == nil {
		h.reply(reply{Bytes: max(info.Size, int64(len(body)))}, body)
	}
	return err
}

// writeFile streams a file from the worker to the bucket. The store checks size and checksum, so a
// worker that dies meanwhile leaves no partial object.
func (h *host) writeFile(ctx context.Context, c *call) error {
	return h.fs.WriteStream(ctx, h.fs.Location(c.Key), objstore.Stream{Size: c.Bytes, CRC: c.CRC, Open: func(context.Context) io.ReadCloser {
		h.reply(reply{SendFile: true})
		return &fileReader{h.conn, c.Bytes}
	}})
}

// fileReader reads a file that a worker sends.
type fileReader struct {
	conn *conn
	left int64
}

// Read implements io.Reader.
func (r *fileReader) Read(p []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	p = p[:min(int64(len(p)), r.left)]
	if r.conn.fill(p); r.conn.err != nil {
		return 0, errDied
	}
	r.left -= int64(len(p))
	return len(p), nil
}

// Close skips the rest of the file, because the worker always sends all of it.
func (r *fileReader) Close() error {
	_, err := io.Copy(io.Discard, r)
	return err
}
