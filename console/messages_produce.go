package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/console/internal/browse"
	"tidewater/internal/limit/fair"
	"tidewater/proxy/format"
	"tidewater/schema"
	"tidewater/schema/decode"
	"tidewater/security/auth"
)

// produceBytesMax limits a message from the form. It is what Kafka clients send by default.
const produceBytesMax = 1_000_000

// produceHeadersMax limits its headers, which take far more memory than their lines.
const produceHeadersMax = 1000

// produceForm is the form for a message. KeyAs and ValueAs are "text", "hex", "schema" or, for the
// value, "null".
type produceForm struct {
	Key, KeyAs, Value, ValueAs, Headers, Partition string
	Note                                           string
}

func (v *pageRequest) produceFrame() (page, error) {
	p, t, err := v.messagesFrame()
	if err != nil {
		return p, err
	}
	if err := v.need(auth.Write, auth.Topic, t.Name); err != nil {
		return p, err
	}
	if len(p.Actions) == 0 {
		return p, refuse(http.StatusBadRequest, "Only Tidewater itself writes to internal topics, and to those of a read replica. Choose another topic.")
	}
	p.Actions = nil
	return p, nil
}

// producePage shows the form, filled with a message if the query names one.
func producePage(v *pageRequest) error {
	p, err := v.produceFrame()
	if err != nil {
		return err
	}
	form := &produceForm{}
	if in := v.r.URL.Query(); in.Has("offset") {
		if err := v.withMessage(v.r.PathValue("name"), in.Get("partition"), in.Get("offset"), form.copy); err != nil {
			return err
		}
	} else {
		form.KeyAs, form.ValueAs = v.usualEncoding("key"), v.usualEncoding("value")
	}
	p.Data = form
	return v.render("produce", p)
}

func (f *produceForm) copy(_ *messageReader, r *browse.Record) error {
	if r.Bytes() > produceBytesMax || len(r.Headers) > produceHeadersMax {
		return errMessageTooLarge
	}
	f.Key, f.KeyAs = editable(r.Key, "\r\n") // its field has one line
	if f.Value, f.ValueAs = editable(r.Value, "\r"); r.Value == nil {
		f.ValueAs = "null"
	}
	f.Partition = strconv.Itoa(int(r.Partition))
	var lines []string
	for _, h := range r.Headers {
		line := h.Key + ": " + string(h.Value)
		name, value, _ := cutHeader(line)
		if _, as := editable([]byte(line), "\r\n"); as != "text" || name != h.Key || value != string(h.Value) || h.Value == nil {
			f.Note = "Some headers of the original are not plain text, and are left out."
			continue
		}
		lines = append(lines, line)
	}
	f.Headers = strings.Join(lines, "\n")
	return nil
}

// editable returns bytes as a form can carry them without a change. Browsers change line breaks.
func editable(b []byte, changed string) (text, as string) {
	if v := decode.Plain(b); v.Format != decode.Hex && !strings.ContainsAny(string(b), changed) {
		return string(b), "text"
	}
	return hex.EncodeToString(b), "hex"
}

func cutHeader(line string) (name, value string, ok bool) {
	name, value, ok = strings.Cut(line, ":")
	name = strings.TrimSpace(name)
	return name, strings.TrimSpace(value), ok && name != ""
}

var errMessageTooLarge = refuse(http.StatusBadRequest, "The console produces messages of up to %s and %d headers, "+
	"if the topic's max.message.bytes allows them. Use a Kafka client for this one.", formatBytes(produceBytesMax), produceHeadersMax)

func formBytes(what, text, as string) ([]byte, error) {
	switch as {
	case "null":
		return nil, nil
	case "hex":
		digits := make([]byte, 0, len(text))
		for field := range strings.FieldsSeq(text) {
			digits = append(digits, field...)
		}
		b, err := hex.AppendDecode([]byte{}, digits)
		if err != nil {
			return nil, refuse(http.StatusBadRequest, "The %s is not hex. Enter pairs of the digits 0 to 9 and a to f, or choose Text.", what)
		}
		return b, nil
	}
	return append([]byte{}, strings.ReplaceAll(text, "\r\n", "\n")...), nil
}

func (f *produceForm) record(topic string, partitions int) (r *kgo.Record, err error) {
	r = &kgo.Record{Topic: topic}
	if f.Key != "" {
		if r.Key, err = formBytes("key", f.Key, f.KeyAs); err != nil {
			return nil, err
		}
	}
	if r.Value, err = formBytes("value", f.Value, f.ValueAs); err != nil {
		return nil, err
	}
	for line := range strings.Lines(f.Headers) {
		if name, value, ok := cutHeader(line); ok {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		} else if strings.TrimSpace(line) != "" {
			return nil, refuse(http.StatusBadRequest, "Write each header on a line of its own, as name: value.")
		}
		if len(r.Headers) > produceHeadersMax {
			return nil, errMessageTooLarge
		}
	}
	n, err := strconv.Atoi(cmp.Or(f.Partition, "0"))
	if err != nil || n < 0 || n >= partitions {
		return nil, refuse(http.StatusBadRequest, "Enter a partition from 0 to %d, or leave it empty.", partitions-1)
	}
	r.Partition = int32(n)
	return r, nil
}

func produceMessage(v *pageRequest) error {
	p, err := v.produceFrame()
	if err != nil {
		return err
	}
	in, topic := v.r.PostForm, v.r.PathValue("name")
	form := &produceForm{Key: in.Get("key"), KeyAs: in.Get("key-as"), Value: in.Get("value"), ValueAs: in.Get("value-as"),
		Headers: in.Get("headers"), Partition: strings.TrimSpace(in.Get("partition"))}
	r, err := v.produce(topic, form)
	if err != nil {
		p.Status, p.Error, p.Data = explain(err).status, explain(err).text, form
		return v.render("produce", p)
	}
	v.changed("produce", "topic", topic, "partition", r.Partition, "offset", r.Offset)
	done := "?done=produced"
	if brokenJSON(r.Value) && form.ValueAs != "hex" {
		done = "?done=produced-text"
	}
	if !v.may(auth.Read, auth.Topic, topic) {
		return v.redirect(topicURL(topic, "messages/new") + done)
	}
	return v.redirect(messageURL(topic, r.Partition, r.Offset) + done)
}

// readRegistry is a serde.Registry with the visitor's rights.
func (v *pageRequest) readRegistry(ctx context.Context, path string) (schema.Answer, error) {
	return askRegistry(v, func() (schema.Answer, error) { return v.cluster.Schemas(ctx, path) })
}

// usualEncoding returns the first choice of the form for the "key" or the "value".
func (v *pageRequest) usualEncoding(part string) string {
	if v.cluster.Schemas != nil && v.may(auth.Read, auth.Topic, schema.Topic) {
		if _, err := format.LatestID(v.ctx, v.readRegistry, v.r.PathValue("name")+"-"+part); err == nil {
			return "schema"
		}
	}
	return "text"
}

// encode encodes the JSON of the "key" or the "value" with the latest schema of its subject.
func (v *pageRequest) encode(part string, text []byte) (encoded []byte, _ error) {
	subject, ctx := v.r.PathValue("name")+"-"+part, fair.WithClient(v.ctx, v.person())
	id, err := format.LatestID(ctx, v.readRegistry, subject)
	if errors.Is(err, format.ErrNoSubject) {
		return nil, refuse(http.StatusBadRequest, "The subject %s has no schema. Register one, or send the %s as text.", subject, part)
	}
	if err != nil {
		return nil, err
	}
	// Without this turn, each waiting form would keep a compiled schema.
	defer v.console.messages.own.Reserve(ctx, v.person(), 1).Release()
	encoder, err := format.NewReadableEncoder(ctx, v.readRegistry, v.cluster.SchemaCache, id, v.console.cfg.Memory)
	if err == nil && !v.console.schemaCalls.Do(ctx, v.person(), func() { encoded, err = encoder.Encode(ctx, text) }) {
		return nil, ctx.Err()
	}
	switch {
	case err != nil:
		return nil, refuse(http.StatusBadRequest, "The %s cannot be encoded for the subject %s: %v.", part, subject, err)
	case len(encoded) > produceBytesMax:
		return nil, errMessageTooLarge
	}
	return encoded, nil
}

// brokenJSON reports whether a value begins like a JSON object or array, but is not valid JSON.
func brokenJSON(value []byte) bool {
	value = bytes.TrimSpace(value)
	return len(value) > 0 && (value[0] == '{' || value[0] == '[') && !json.Valid(value)
}

func (v *pageRequest) produce(topic string, form *produceForm) (*kgo.Record, error) {
	t := v.cluster.View().TopicByName(topic)
	if t == nil {
		return nil, kerr.UnknownTopicOrPartition
	}
	r, err := form.record(topic, len(t.Partitions))
	if err == nil && form.KeyAs == "schema" && r.Key != nil {
		r.Key, err = v.encode("key", r.Key)
	}
	if err == nil && form.ValueAs == "schema" {
		r.Value, err = v.encode("value", r.Value)
	}
	if err != nil {
		return nil, err
	}
	opts := []kgo.Opt{kgo.ProducerLinger(0)} // by default, a key chooses the partition as in Java's client
	if form.Partition != "" {
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	client, err := v.client(opts...)
	if err != nil {
		return nil, err
	}
	// The client does not give up a record that it has sent, so the wait needs its own end.
	acked := make(chan error, 1)
	client.Produce(v.ctx, r, func(_ *kgo.Record, err error) { acked <- err })
	select {
	case err = <-acked:
	case <-v.ctx.Done():
		return nil, v.ctx.Err()
	}
	if errors.Is(err, kerr.MessageTooLarge) {
		return nil, errMessageTooLarge
	}
	return r, err
}
