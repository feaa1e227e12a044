package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"tidewater/console/internal/browse"
	"tidewater/schema/decode"
)

// What a message's own page shows at most. Downloads have more.
const (
	shownValueBytes  = 100 << 10
	shownKeyBytes    = 10 << 10
	shownHeaders     = 100
	shownHeaderBytes = 1 << 10
)

// messageDetail is the data of a message's own page.
type messageDetail struct {
	messageRow
	Path                   string // without a query
	Headers                []shownHeader
	MoreHeaders            int
	Bytes, BatchBytes      int
	Codec, Transaction     string
	Following, Again, JSON string
	Query                  *messageQuery
	Formats                []decode.Format
}

type shownHeader struct {
	Name  string
	Value shownValue
}

// withMessage reads one record of any transaction, and passes it to use.
func (v *pageRequest) withMessage(topic, partition, offset string, use func(*messageReader, *browse.Record) error) error {
	in := v.r.URL.Query()
	q, err := parseMessageQuery(map[string][]string{"from": {"offset"}, "offset": {offset}, "partition": {cmp.Or(partition, "none")},
		"uncommitted": {"1"}, "key": in["key"], "value": in["value"]})
	if err != nil {
		return err
	}
	m, err := v.messageReader(topic, q)
	if err != nil {
		return err
	}
	q.read.Limit = 1
	return m.read(q.read, func(page *browse.Page) error {
		if len(page.Failed) > 0 {
			return refuse(http.StatusBadGateway, "%s", failedPartitions(page))
		}
		if len(page.Records) == 0 || int64(page.Records[0].Offset) != *q.read.Offset {
			return errNoMessage
		}
		if r := &page.Records[0]; r.Unreadable != "" {
			return refuse(http.StatusBadRequest, "%s", r.Unreadable)
		}
		return use(m, &page.Records[0])
	})
}

func messagePage(v *pageRequest) error {
	p, t, err := v.messagesFrame()
	if err != nil {
		return err
	}
	var d *messageDetail
	if err := v.withMessage(t.Name, v.r.PathValue("partition"), v.r.PathValue("offset"), func(m *messageReader, r *browse.Record) error {
		d = m.detail(t.Name, r)
		return nil
	}); err != nil {
		return err
	}
	if len(p.Actions) > 0 {
		d.Again = fmt.Sprintf("%s?partition=%d&offset=%d", topicURL(t.Name, "messages/new"), d.Partition, d.Offset)
	}
	if v.partial() {
		return v.fragment("message", "detail", d)
	}
	p.Data = d
	return v.render("message", p)
}

func (m *messageReader) detail(topic string, r *browse.Record) *messageDetail {
	d := &messageDetail{messageRow: newMessageRow(topic, r, m.q), Path: messageURL(topic, r.Partition, int64(r.Offset)), Bytes: r.Bytes(),
		BatchBytes: r.BatchBytes, Codec: r.Codec.String(), Transaction: string(r.State), Query: m.q, Formats: decode.Choices()}
	d.Following = fmt.Sprintf("%s?from=offset&offset=%d&partition=%d", topicURL(topic, "messages"), r.Offset, r.Partition)
	key, value := m.decode(r)
	d.Key, d.Value = showValue(key, len(r.Key), true, shownKeyBytes), showValue(value, len(r.Value), true, shownValueBytes)
	d.JSON = d.Path + "/json" + m.q.formats()
	d.MoreHeaders = max(len(r.Headers)-shownHeaders, 0)
	for _, h := range r.Headers[:len(r.Headers)-d.MoreHeaders] {
		name := decode.Plain([]byte(decode.Clip(h.Key, shownHeaderBytes))).Text
		d.Headers = append(d.Headers, shownHeader{name, showValue(decode.Plain(h.Value), len(h.Value), false, shownHeaderBytes)})
	}
	return d
}

// attach makes the response a file that no browser shows as a page.
func (v *pageRequest) attach(name string) {
	v.w.Header().Set("Content-Type", "application/octet-stream")
	v.w.Header().Set("Content-Disposition", `attachment; filename="`+name+`"`) // names of topics need no escaping
}

// downloadMessagePart sends the bytes of a key or value, or the whole message as JSON.
func downloadMessagePart(v *pageRequest) error {
	_, t, err := v.topicPage("messages")
	if err != nil {
		return err
	}
	return withDownloadTurn(v, func() error {
		var name string
		var body []byte
		err := v.withMessage(t.Name, v.r.PathValue("partition"), v.r.PathValue("offset"), func(m *messageReader, r *browse.Record) error {
			name, body = fmt.Sprintf("%s-%d-%d", t.Name, r.Partition, r.Offset), r.Value
			switch part := v.r.PathValue("part"); part {
			case "key":
				body = r.Key
				fallthrough
			case "value":
				name += "-" + part + ".bin"
			case "json":
				name, body = name+".json", m.line(t.Name, r)
			default:
				return refuse(http.StatusNotFound, "A message has the downloads key, value and json.")
			}
			return nil
		})
		if err == nil {
			v.attach(name)
			write(v.w, http.StatusOK, body)
		}
		return err
	})
}

// messageJSON is a message as JSON. Its key and value are decoded. Bytes that are neither text nor
// decoded are base64, under the names that "tidewater consume" uses.
type messageJSON struct {
	Topic       string       `json:"topic"`
	Partition   int32        `json:"partition"`
	Offset      int64        `json:"offset"`
	Timestamp   string       `json:"timestamp"`
	Transaction browse.State `json:"transaction,omitempty"`
	Key         any          `json:"key,omitempty"`
	KeyBytes    []byte       `json:"key_base64,omitempty"`
	Value       any          `json:"value,omitempty"`
	ValueBytes  []byte       `json:"value_base64,omitempty"`
	Headers     []headerJSON `json:"headers,omitempty"`
	Error       string       `json:"error,omitempty"`
}

type headerJSON struct {
	Key        string `json:"key"`
	Value      any    `json:"value,omitempty"`
	ValueBytes []byte `json:"value_base64,omitempty"`
}

func valueOrBytes(v decode.Value, raw []byte) (any, []byte) {
	switch {
	case v.IsJSON():
		return json.RawMessage(v.Text), nil
	case v.Format == decode.Text && v.Text == string(raw):
		return v.Text, nil
	}
	return nil, raw
}

func (m *messageReader) line(topic string, r *browse.Record) []byte {
	d := messageJSON{Topic: topic, Partition: r.Partition, Offset: int64(r.Offset), Transaction: r.State, Error: r.Unreadable,
		Timestamp: time.UnixMilli(r.Timestamp).UTC().Format(time.RFC3339Nano)}
	if r.Unreadable == "" {
		key, value := m.decode(r)
		d.Key, d.KeyBytes = valueOrBytes(key, r.Key)
		d.Value, d.ValueBytes = valueOrBytes(value, r.Value)
	}
	size := 0
	for _, h := range r.Headers {
		if size += len(h.Key) + len(h.Value) + len(`{"key":"","value":""},`); size > downloadHeaderBytesMax {
			d.Error = "The headers are too large for a download, so some are missing. Use 'tidewater consume' for this message."
			break
		}
		one := headerJSON{Key: h.Key}
		one.Value, one.ValueBytes = valueOrBytes(decode.Plain(h.Value), h.Value)
		d.Headers = append(d.Headers, one)
	}
	return jsonLine(d)
}

func jsonLine(v any) []byte {
	line, err := json.Marshal(v)
	if err != nil { // JSON that is nested too deep to be part of another
		return []byte(`{"error":` + strconv.QuoteToASCII(err.Error()) + "}\n")
	}
	return append(line, '\n')
}

// The limits of a download. Larger exports are for a consumer.
const (
	downloadMessagesMax = 10_000
	downloadBytesMax    = 250_000_000
	downloadPageSize    = 1000
	// downloadHeaderBytesMax limits the headers of one message. A byte can take six in JSON.
	downloadHeaderBytesMax = 2 << 20
)

// downloadMessages sends the messages of a list, and of its following pages, as lines of JSON. If
// the file lacks any, its last line says why.
func downloadMessages(v *pageRequest) error {
	_, t, err := v.topicPage("messages")
	if err != nil {
		return err
	}
	q, err := parseMessageQuery(v.r.URL.Query())
	if err != nil {
		return err
	}
	m, err := v.messageReader(t.Name, q)
	if err != nil {
		return err
	}
	d := &messageDownload{m: m, topic: t.Name, query: q.read}
	for d.query.Limit = downloadPageSize; !d.done && err == nil; {
		err = withDownloadTurn(v, d.next)
	}
	if err != nil && d.began {
		_ = d.write(jsonLine(map[string]string{"error": "This download is incomplete. " + explain(err).text})) // the last resort
		return nil
	}
	return err
}

type messageDownload struct {
	m               *messageReader
	topic           string
	query           browse.Query
	messages, bytes int
	began, done     bool
}

// next reads a page, and sends it after the read turn has ended.
func (d *messageDownload) next() error {
	var page *browse.Page
	if err := d.m.read(d.query, func(read *browse.Page) error { page = read; return nil }); err != nil {
		return err
	}
	// A download can last an hour, and reaches records that were written after its start.
	if v := d.m.v; v.session != nil {
		if s, groups := v.findSession(); s == nil || !slices.Equal(groups, v.who.Groups) {
			return refuse(http.StatusForbidden, "Your login has ended or changed. Log in again.")
		}
	}
	return d.send(page)
}

func (d *messageDownload) send(page *browse.Page) error {
	v := d.m.v
	if !d.began {
		v.attach(d.topic + ".jsonl")
		d.began = true
	}
	// One deadline for the page, so that a slow browser cannot keep its download turn.
	control := http.NewResponseController(v.w)
	_ = control.SetWriteDeadline(time.Now().Add(transferTimeout)) // every connection here has one
	for i := range page.Records {
		if d.messages++; d.messages > downloadMessagesMax || d.bytes > downloadBytesMax {
			return refuse(http.StatusBadRequest, "It is limited to %s messages and %s. Use 'tidewater consume' for more.",
				formatCount(downloadMessagesMax), formatBytes(downloadBytesMax))
		}
		line := d.m.line(d.topic, &page.Records[i])
		if _, err := v.w.Write(line); err != nil {
			return err
		}
		d.bytes += len(line)
	}
	d.query.Cursor, d.done = page.Next, page.Left == 0
	switch {
	case len(page.Failed) > 0:
		return refuse(http.StatusBadGateway, "%s", failedPartitions(page))
	case page.MatchErr != nil:
		return refuse(http.StatusBadRequest, "The search stopped at %v.", page.MatchErr)
	}
	return control.Flush()
}

func (d *messageDownload) write(line []byte) error {
	_ = http.NewResponseController(d.m.v.w).SetWriteDeadline(time.Now().Add(transferTimeout)) // as above
	_, err := d.m.v.w.Write(line)
	return err
}
