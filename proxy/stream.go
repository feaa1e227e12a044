package proxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
)

const (
	// streamIdle is how long a stream may pause between two records.
	streamIdle = time.Minute
	// streamBatchMax limits the records of a stream that are written together.
	streamBatchMax = 256
	// streamRecordBytes is about the memory for the structs of a record, until it is written.
	streamRecordBytes = 512
	// streamTextBytes is about how much of an answer is encoded at a time, and how much text of
	// errors ends a step. A short record can get a long error.
	streamTextBytes = limits.FreeBytes / 4
)

// bufferSizes returns the sizes of a stream's buffer. The first needs no reservation, so an idle
// stream keeps no memory from others.
func bufferSizes() []int { return []int{limits.FreeBytes / bodyFactor, usualBytes, recordsBytesMax} }

// stream reads the JSON objects of a body as they arrive.
type stream struct {
	*cluster
	control *http.ResponseController
	buffer  []byte // what has arrived and is not answered yet
	size    int    // an index of bufferSizes
	// pending has the objects that were taken from the buffer and have no result yet.
	pending [][]byte

	// The scan has reached buffer[scanned], and is in this state there.
	scanned, depth    int
	inString, escaped bool
	// due is when the rest of the first object must have arrived; zero if none has begun.
	due time.Time
}

// produceStream answers each object of the body with one line, under status 200. It writes the
// objects that have arrived together, and answers them before it waits for more.
func (c *cluster) produceStream() (any, error) {
	if err := c.checkMediaType(); err != nil {
		return nil, err
	}
	s := &stream{cluster: c, control: http.NewResponseController(c.w), buffer: make([]byte, 0, bufferSizes()[0])}
	_ = s.control.EnableFullDuplex() // every connection here has that, and deadlines
	defer context.AfterFunc(c.closing, func() { _ = s.control.SetReadDeadline(time.Now()) })()
	c.w.Header().Set("Content-Type", mediaJSON)
	for answered := false; ; answered = true {
		results, err := s.step()
		switch {
		case errors.Is(err, io.EOF) && answered:
			return streamedResponse{}, nil
		case errors.Is(err, io.EOF):
			return nil, fault.New(fault.Malformed, "want a record")
		case err != nil:
			results = append(results, inV3(fault.Of(err)))
		}
		if err != nil {
			s.closeConnection()
		}
		if !s.answer(results) || err != nil {
			return streamedResponse{}, nil
		}
	}
}

// closeConnection ends the connection after the answer, so that the rest of the body is not taken
// for the next request. The header may be sent already. Then only a MaxBytesReader that passes its
// limit can tell net/http so.
func (s *stream) closeConnection() {
	_, _ = io.ReadAll(http.MaxBytesReader(s.w, io.NopCloser(strings.NewReader(" ")), 0))
	_ = s.control.SetReadDeadline(time.Now())
}

// step waits for objects, and writes them. An error ends the stream.
func (s *stream) step() (results []any, err error) {
	if len(s.pending) == 0 {
		if s.pending, err = s.next(); err != nil {
			return nil, err
		}
	}
	// A stream outlives passwords and tokens. White space can delay even its first object for ever.
	if err := s.logIn(); err != nil {
		return nil, err
	}
	s.renew(requestTimeout)
	results = s.produceObjects(s.pending)
	s.pending = slices.Delete(s.pending, 0, len(results))
	return results, nil
}

// answer writes a line for each result. The results count toward the client's memory meanwhile.
func (s *stream) answer(results []any) bool {
	size := itemBytes * len(results)
	for _, result := range results {
		switch r := result.(type) {
		case *fault.Error:
			size += len(r.Message)
		case *delivery:
			size += r.Key.subjectBytes() + r.Value.subjectBytes()
		}
	}
	if size > limits.FreeBytes {
		held := s.Proxy.memory.Open(limits.ClientOf(&s.kafka.Who))
		defer held.Release()
		held.Resize(size)
	}
	_ = s.control.SetWriteDeadline(time.Now().Add(answerWithin))
	var text bytes.Buffer
	for i, result := range results {
		line, _ := json.Marshal(result) // it has only texts and numbers
		text.Write(append(line, '\r', '\n'))
		if text.Len() >= streamTextBytes || i == len(results)-1 {
			if _, err := text.WriteTo(s.w); err != nil {
				return false
			}
		}
	}
	return s.control.Flush() == nil
}

// next returns at least one object, which may be invalid. The objects of the last call become
// invalid.
func (s *stream) next() ([][]byte, error) {
	for {
		objects, err := s.scan()
		if len(objects) > 0 {
			s.due = time.Time{}
			return objects, nil
		}
		if err == nil {
			err = s.fill()
		}
		if err != nil {
			return nil, err
		}
	}
}

// scan removes the whole objects from the buffer.
func (s *stream) scan() (objects [][]byte, _ error) {
	for s.scanned < len(s.buffer) && len(objects) < streamBatchMax {
		c := s.buffer[s.scanned]
		switch {
		case s.depth == 0 && c <= ' ':
			s.buffer = s.buffer[1:]
			continue
		case s.depth == 0 && c != '{':
			return objects, fault.New(fault.Malformed, "want a JSON object")
		case s.inString:
			s.inString, s.escaped = s.escaped || c != '"', !s.escaped && c == '\\'
		case c == '"':
			s.inString = true
		case c == '{':
			s.depth++
		case c == '}':
			s.depth--
		}
		if s.scanned++; s.depth == 0 {
			objects, s.buffer, s.scanned = append(objects, s.buffer[:s.scanned]), s.buffer[s.scanned:], 0
		}
	}
	return objects, nil
}

// fill reads more of the body. The buffer grows when reads fill it, and shrinks when they do not.
func (s *stream) fill() error {
	sizes, size := bufferSizes(), s.size
	switch {
	case len(s.buffer) == sizes[len(sizes)-1]:
		return fault.New(fault.TooLarge, "a record has more than %d bytes", recordsBytesMax)
	case len(s.buffer) == sizes[size], size == 0 && len(s.buffer) > 0 && len(s.buffer) == cap(s.buffer):
		size++
	case len(s.buffer) == 0:
		size = 0
	case s.due.IsZero() && len(s.buffer) < sizes[1]:
		size = min(size, 1)
	}
	if size != s.size {
		s.buffer = bytes.Clone(s.buffer) // frees the rest of the old one
		s.renew(requestTimeout)
		if err := s.reserve(bodyFactor*int64(sizes[size]), len(s.buffer)); err != nil {
			return err
		}
	}
	if size != s.size || len(s.buffer) == cap(s.buffer) {
		s.buffer, s.size = append(make([]byte, 0, sizes[size]), s.buffer...), size
	}
	if len(s.buffer) > 0 && s.due.IsZero() {
		s.due = time.Now().Add(bodyWithin)
	}
	// Close moves the deadline, so the check of closing comes after this.
	if _ = s.control.SetReadDeadline(cmp.Or(s.due, time.Now().Add(streamIdle))); s.closing.Err() != nil {
		return errClosing
	}
	n, err := s.r.Body.Read(s.buffer[len(s.buffer):cap(s.buffer)])
	switch s.buffer = s.buffer[:len(s.buffer)+n]; {
	case n > 0 || err == nil:
		return nil
	case s.closing.Err() != nil:
		return errClosing
	case errors.Is(err, io.EOF) && len(s.buffer) == 0:
		return io.EOF
	}
	return readError(err)
}

var errClosing = fault.New(fault.Unavailable, "the broker is shutting down; send the records without an answer to another one")

// delivery is the answer for a record that was written.
type delivery struct {
	Code      int       `json:"error_code"`
	Cluster   string    `json:"cluster_id"`
	Topic     string    `json:"topic_name"`
	Partition int32     `json:"partition_id"`
	Offset    int64     `json:"offset"`
	Timestamp time.Time `json:"timestamp"`
	Key       *dataInfo `json:"key,omitempty"`
	Value     *dataInfo `json:"value,omitempty"`
}

type dataInfo struct {
	Type    string `json:"type,omitempty"`
	Size    int    `json:"size"`
	Subject string `json:"subject,omitempty"`
	ID      int32  `json:"schema_id,omitempty"`
	Version int32  `json:"schema_version,omitempty"`
}

func (d *dataInfo) subjectBytes() int {
	if d == nil {
		return 0
	}
	return len(d.Subject)
}

// produceObjects returns a delivery or an error for the first objects, at least for one. It leaves
// the others untouched.
func (c *cluster) produceObjects(objects [][]byte) []any {
	t, err := c.topic(true)
	if err != nil {
		return slices.Repeat([]any{inV3(fault.Of(err))}, len(objects))
	}
	t.KeepOnlyLeaders()
	records, deliveries := c.readRecords(t, objects)
	c.send(t, records)
	results := make([]any, len(records))
	for i, r := range records {
		if r.Err != nil {
			results[i] = inV3(fault.Of(r.Err))
			continue
		}
		d := &deliveries[i]
		d.Code, d.Cluster, d.Topic, d.Partition, d.Offset = http.StatusOK, c.id, t.Name, r.Partition, r.Offset
		d.Timestamp, results[i] = time.UnixMilli(r.Timestamp).UTC(), d
	}
	return results
}

// readRecords encodes objects until their errors have streamTextBytes.
func (c *cluster) readRecords(t *client.Topic, objects [][]byte) ([]client.Record, []delivery) {
	records, deliveries := make([]client.Record, len(objects)), make([]delivery, len(objects))
	headers, bytes, textBytes, errorBytes := 0, 0, 0, 0
	for i, text := range objects {
		if errorBytes >= streamTextBytes {
			return records[:i], deliveries[:i]
		}
		records[i] = client.Record{Partition: client.AnyPartition, Timestamp: time.Now().UnixMilli()}
		if err := c.readRecord(t, text, &records[i], &deliveries[i], &headers); err != nil {
			records[i].Err, errorBytes = err, errorBytes+len(err.Error())
		}
		textBytes += len(text)
		if bytes += records[i].Bytes(); bytes > encodedBytesMax {
			records[i] = client.Record{Err: fault.New(fault.TooLarge, "the record is too large once it is encoded")}
		} else if busy := c.holdGrowth(bytes - textBytes + streamRecordBytes*(i+1)); busy != nil {
			records[i] = client.Record{Err: busy}
		}
	}
	return records, deliveries
}

func (c *cluster) readRecord(t *client.Topic, text []byte, r *client.Record, d *delivery, headers *int) error {
	object, err := format.ParseJSON(text)
	if err != nil {
		return err
	}
	var seen format.Names
	for name, v := range object.Fields() {
		switch string(name) {
		case "key":
			r.Key, d.Key, err = c.readData(t, "key", v)
		case "value":
			r.Value, d.Value, err = c.readData(t, "value", v)
		case "headers":
			r.Headers, err = readHeaders(v, headers)
		case "partition_id":
			r.Partition, err = readPartition(v, t)
		case "timestamp":
			if !v.IsNull() {
				r.Timestamp, err = readTimestamp(v)
			}
		default:
			err = fault.New(fault.Invalid, "a record has only key, value, partition_id, headers and timestamp")
		}
		if err = cmp.Or(err, seen.Add(name)); err != nil {
			return within(string(name[:min(len(name), 100)]), err)
		}
	}
	return nil
}

func readTimestamp(v format.JSON) (int64, error) {
	text, _ := v.Text()
	at, err := time.Parse(time.RFC3339, string(text))
	if err != nil || at.UnixMilli() < 0 || at.UTC().Year() > 9999 {
		return 0, fault.New(fault.Invalid, "want a time from 1970 on, such as 2026-01-31T06:00:00Z")
	}
	return at.UnixMilli(), nil
}

// readData encodes a key or value of version 3.
func (c *cluster) readData(t *client.Topic, side string, v format.JSON) ([]byte, *dataInfo, error) {
	if v.IsNull() {
		return nil, nil, nil
	}
	if !v.IsObject() {
		return nil, nil, fault.New(fault.Invalid, `want an object with "type" and "data"`)
	}
	var (
		data           format.JSON
		kind, strategy string
		choice         format.SchemaSelector
		seen           format.Names
	)
	for name, field := range v.Fields() {
		if err := seen.Add(name); err != nil {
			return nil, nil, err
		}
		if string(name) == "data" {
			data = field
			continue
		}
		into := map[string]any{"type": &kind, "subject": &choice.Subject, "subject_name_strategy": &strategy, "schema": &choice.Text,
			"schema_id": &choice.ID, "schema_version": &choice.Version}[string(name)]
		if into == nil || json.Unmarshal(field, into) != nil {
			return nil, nil, fault.New(fault.Invalid, "the field %.100q is unknown, or has the wrong type", name)
		}
	}
	if data.IsNull() {
		return nil, &dataInfo{}, nil
	}
	choice.Format = format.Format(strings.ToLower(kind))
	e, err := c.encoder(choice, strategy, t.Name, side)
	if err != nil {
		return nil, nil, err
	}
	defer e.Release()
	encoded, err := e.Encode(c.ctx, data)
	return encoded, &dataInfo{strings.ToUpper(string(e.Format)), len(encoded), e.Subject, e.ID, e.Version}, err
}

func (c *cluster) encoder(choice format.SchemaSelector, strategy, topic, side string) (*format.Encoder, error) {
	f := choice.Format
	switch {
	case f != "" && f != format.String && !slices.Contains(format.Embedded(), f):
		return nil, fault.New(fault.Invalid, "want the type BINARY, JSON, STRING, AVRO, JSONSCHEMA or PROTOBUF")
	case f != "" && !f.HasSchema() && (choice != format.SchemaSelector{Format: f} || strategy != ""):
		return nil, fault.New(fault.Invalid, "the type %s has no schema and no subject", strings.ToUpper(string(f)))
	case f != "" && !f.HasSchema():
		return &format.Encoder{Format: f}, nil
	case choice.Text != "" && f == "":
		return nil, fault.New(fault.Invalid, "a schema needs a type")
	case choice.ID < 0 || choice.Version < 0 || choice.ID > 0 && choice.Version > 0 || choice.Text != "" && max(choice.ID, choice.Version) > 0:
		return nil, fault.New(fault.Invalid, "want at most one of schema, schema_id and schema_version, with numbers from 1 on")
	case choice.Subject != "":
	case strategy == "" || strategy == "TOPIC_NAME":
		choice.Subject = topic + "-" + side
	case strategy == "RECORD_NAME":
		choice.ByRecord = true
	case strategy == "TOPIC_RECORD_NAME":
		choice.Subject, choice.ByRecord = topic+"-", true
	default:
		return nil, fault.New(fault.Invalid, "want the subject_name_strategy TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME")
	}
	return c.schemas.Encoder(c.ctx, &c.kafka.Who, choice)
}
