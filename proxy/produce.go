package proxy

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"tidewater/internal/record"
	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
	"tidewater/schema/serde"
)

const (
	// recordsMax limits the records of a request, and headersMax their headers. Each needs far more
	// memory than its shortest JSON.
	recordsMax, headersMax = 10_000, 100_000
	// encodedBytesMax limits the records of a request once they are encoded. With a schema, they can
	// be larger than their JSON.
	encodedBytesMax = 2 * recordsBytesMax
	// messagesBytesMax limits the error messages of an answer. A record of three bytes can get one of
	// 6 kB. The later records get omittedMessage.
	messagesBytesMax = 32 << 10
	omittedMessage   = "too many records have failed to give each reason; see the earlier ones"
)

// produceRequest has the fields of a body, which are not decoded yet.
type produceRequest struct {
	format     format.Format
	records    format.JSON
	key, value payloadSchema
	headers    int // so far
}

// payloadSchema is what a request says about its keys, or about its values.
type payloadSchema struct {
	name     string
	missing  fault.Code // the error without a schema
	text, id format.JSON
	encoder  *format.Encoder // nil until a record needs it
}

// produce writes the records of a request of version 2. It writes none unless all can be encoded.
func (x *exchange) produce() (any, error) {
	r := &produceRequest{key: payloadSchema{name: "key", missing: fault.NoKeySchema}, value: payloadSchema{name: "value", missing: fault.NoSchema}}
	if r.format = formatOf(x.mediaType()); x.mediaType() == mediaV2 {
		r.format = format.Binary
	} else if r.format == "" {
		return nil, fault.New(fault.MediaType, "HTTP 415 Unsupported Media Type: send the header Content-Type: %s, or that of another format",
			format.PlainJSON.MediaType())
	}
	body, err := x.body(recordsBytesMax)
	if err == nil {
		err = r.read(body)
	}
	if err != nil {
		return nil, err
	}
	at := &client.PartitionPosition{Partition: client.AnyPartition}
	if x.r.PathValue("partition") != "" {
		at, err = x.pathPartition()
	} else {
		at.Topic, err = x.topic(true)
	}
	if err != nil {
		return nil, err
	}
	at.Topic.KeepOnlyLeaders()
	records, err := x.encodeAll(r, at)
	if err != nil {
		return nil, err
	}
	// The reservation was for the most records that the body could have.
	x.memory.Resize(int(bodyMemory(int64(len(body)), len(records))))
	x.send(at.Topic, records)
	return x.offsets(r, records)
}

// formatOf returns the format of a media type, or "".
func formatOf(mediaType string) format.Format {
	all := format.Embedded()
	if i := slices.IndexFunc(all, func(f format.Format) bool { return f.MediaType() == mediaType }); i >= 0 {
		return all[i]
	}
	return ""
}

func (r *produceRequest) read(body format.JSON) error {
	if body.IsObject() {
		var seen format.Names
		for name, v := range body.Fields() {
			switch string(name) {
			case "records":
				r.records = v
			case "key_schema":
				r.key.text = v
			case "key_schema_id":
				r.key.id = v
			case "value_schema":
				r.value.text = v
			case "value_schema_id":
				r.value.id = v
			default:
				return fault.New(fault.Invalid, `the field %.100q is unknown: want "records", and the schemas of keys and values`, name)
			}
			if err := seen.Add(name); err != nil {
				return err
			}
		}
	}
	if !r.records.IsArray() {
		return fault.New(fault.Invalid, `want an object with the array "records"`)
	}
	return cmp.Or(r.key.check(r.format), r.value.check(r.format))
}

// check refuses a schema that the records would not get.
func (s *payloadSchema) check(f format.Format) error {
	if string(s.text) == `""` { // some clients send every field
		s.text = nil
	}
	switch hasText, hasID := !s.text.IsNull(), !s.id.IsNull(); {
	case (hasText || hasID) && !f.HasSchema():
		return fault.New(fault.Invalid, "the format %s has no schema: remove that of the %s, or send the Content-Type of its format", f, s.name)
	case hasText && hasID:
		return fault.New(fault.Invalid, "want either %s_schema or %[1]s_schema_id", s.name)
	}
	return nil
}

// within adds a place in the request to an error.
func within(place string, err error) error {
	e := fault.Of(err)
	placed := fault.New(e.Code, "%s: %s", place, e.Message)
	placed.RetryAfter = e.RetryAfter
	return placed
}

func (x *exchange) encodeAll(r *produceRequest, at *client.PartitionPosition) (records []client.Record, _ error) {
	defer func() {
		r.key.encoder.Release()
		r.value.encoder.Release()
	}()
	const usualRecordBytes = 256
	now, bytes := time.Now().UnixMilli(), 0
	records = make([]client.Record, 0, min(len(r.records)/usualRecordBytes+1, recordsMax))
	for item := range r.records.Items() {
		one := client.Record{Partition: client.AnyPartition, Timestamp: now}
		if err := x.encode(r, at.Topic, item, &one); err != nil {
			return nil, within(fmt.Sprintf("records[%d]", len(records)), err)
		}
		if at.Partition != client.AnyPartition {
			if one.Partition != client.AnyPartition && one.Partition != at.Partition {
				return nil, fault.New(fault.Invalid, "records[%d]: its partition is not that of the path; name only one", len(records))
			}
			one.Partition = at.Partition
		}
		if records, bytes = append(records, one), bytes+one.Bytes(); len(records) > recordsMax || bytes > encodedBytesMax {
			return nil, fault.New(fault.TooLarge, "a request has at most %d records, and %d bytes once they are encoded", recordsMax, encodedBytesMax)
		}
		if err := x.holdGrowth(bytes - len(r.records)); err != nil {
			return nil, err
		}
	}
	if len(records) == 0 {
		return nil, fault.New(fault.Invalid, "want at least one record")
	}
	return records, nil
}

func (x *exchange) encode(r *produceRequest, t *client.Topic, item format.JSON, to *client.Record) (err error) {
	if !item.IsObject() {
		return fault.New(fault.Invalid, "want an object")
	}
	var seen format.Names
	for name, v := range item.Fields() {
		switch string(name) {
		case "key":
			to.Key, err = x.encodeSide(r.format, &r.key, t, v)
		case "value":
			to.Value, err = x.encodeSide(r.format, &r.value, t, v)
		case "headers":
			to.Headers, err = readHeaders(v, &r.headers)
		case "partition":
			to.Partition, err = readPartition(v, t)
		default:
			// A misspelled "value" would otherwise become a tombstone.
			err = fault.New(fault.Invalid, "a record has only key, value, partition and headers")
		}
		if err = cmp.Or(err, seen.Add(name)); err != nil {
			return within(fmt.Sprintf("%.100s", name), err)
		}
	}
	return nil
}

func (x *exchange) encodeSide(f format.Format, s *payloadSchema, t *client.Topic, v format.JSON) (_ []byte, err error) {
	switch {
	case v.IsNull():
		return nil, nil
	case s.encoder != nil:
	case !f.HasSchema():
		s.encoder = &format.Encoder{Format: f}
	case s.text.IsNull() && s.id.IsNull():
		return nil, fault.New(s.missing, "the format %s needs %s_schema or %[2]s_schema_id", f, s.name)
	default:
		text, _ := s.text.Text()
		id, _ := strconv.ParseInt(string(s.id), 10, 32)
		if id <= 0 && (len(text) == 0 || !s.id.IsNull()) {
			return nil, fault.New(fault.BadSchema, "want a string as %s_schema, or a number from 1 on as %[1]s_schema_id", s.name)
		}
		choice := format.SchemaSelector{Format: f, ID: int32(id), Text: string(text), Subject: t.Name + "-" + s.name}
		if s.encoder, err = x.schemas.Encoder(x.ctx, &x.kafka.Who, choice); err != nil {
			return nil, err
		}
	}
	return s.encoder.Encode(x.ctx, v)
}

func readPartition(v format.JSON, t *client.Topic) (int32, error) {
	if v.IsNull() {
		return client.AnyPartition, nil
	}
	n, err := strconv.ParseInt(string(v), 10, 32)
	if err != nil {
		return 0, fault.New(fault.Invalid, "want the number of a partition")
	}
	return int32(n), t.Check(int32(n))
}

// readHeaders reads the headers of a record, and adds them to count. The name of a header is "key"
// in Strimzi's bridge and "name" in version 3, so both are accepted.
func readHeaders(v format.JSON, count *int) (headers []record.Header, err error) {
	if v.IsNull() {
		return nil, nil
	}
	wrong := func() error {
		return fault.New(fault.Invalid, `want an array of objects with "key" or "name", and "value" in base64`)
	}
	if !v.IsArray() {
		return nil, wrong()
	}
	for item := range v.Items() {
		if *count++; *count > headersMax {
			return nil, fault.New(fault.TooLarge, "a request has at most %d headers", headersMax)
		}
		if !item.IsObject() {
			return nil, wrong()
		}
		var name, value format.JSON
		for field, v := range item.Fields() {
			switch {
			case name == nil && (string(field) == "key" || string(field) == "name"):
				name = v
			case value == nil && string(field) == "value":
				value = v
			default:
				return nil, wrong()
			}
		}
		text, ok := name.Text()
		data, err := format.Base64(value)
		if !ok || err != nil {
			return nil, wrong()
		}
		headers = append(headers, record.Header{Key: string(text), Value: data})
	}
	return headers, nil
}

// send writes records, and counts them.
func (x *exchange) send(t *client.Topic, records []client.Record) {
	x.kafka.Produce(x.ctx, t, records)
	x.growth.Resize(0)
	failed := 0
	for i := range records {
		if records[i].Err != nil {
			failed++
		}
	}
	x.produced.Add(int64(len(records) - failed))
	x.refused.Add(int64(failed))
}

// offsets returns the answer with the result of each record.
func (x *exchange) offsets(r *produceRequest, records []client.Record) (any, error) {
	// A client that only checks the status must not take a quota for a success.
	if !slices.ContainsFunc(records, func(r client.Record) bool { return r.Err == nil || fault.Of(r.Err).Code != fault.TooMany }) {
		return nil, records[0].Err
	}
	b := append(make([]byte, 0, 64*len(records)+64), `{"offsets":[`...)
	messagesBytes := 0
	for i := range records {
		if i > 0 {
			b = append(b, ',')
		}
		if records[i].Err == nil {
			b = strconv.AppendInt(append(b, `{"partition":`...), int64(records[i].Partition), 10)
			b = strconv.AppendInt(append(b, `,"offset":`...), records[i].Offset, 10)
			b = append(b, `,"error_code":null,"error":null}`...)
			continue
		}
		e, code := fault.Of(records[i].Err), fault.Refused
		if e.Code == fault.Denied {
			code, x.status = fault.Denied, http.StatusForbidden
		} else if fault.Temporary(e) {
			code = fault.Retriable
		}
		b = fmt.Appendf(b, `{"partition":null,"offset":null,"error_code":%d,"error":`, code)
		message, before := e.Message, len(b)
		if messagesBytes > messagesBytesMax {
			message = omittedMessage
		}
		b = append(serde.AppendQuoted(b, message), '}')
		messagesBytes += len(b) - before
	}
	return format.JSON(fmt.Appendf(b, `],"key_schema_id":%s,"value_schema_id":%s}`, r.key.schemaID(), r.value.schemaID())), nil
}

func (s *payloadSchema) schemaID() string {
	if s.encoder != nil && s.encoder.ID > 0 {
		return strconv.Itoa(int(s.encoder.ID))
	}
	return "null"
}
