package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"tidewater/console/filter"
	"tidewater/console/internal/browse"
	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/schema/decode"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

const (
	// browseBudget is how long a page may read to get its records in order. A search returns after
	// searchBudget, so that the person sees its progress and others get their turn.
	browseBudget = 5 * time.Second
	searchBudget = 1500 * time.Millisecond
	// filterBytesMax limits the decoded text that is sent to a filter at once, apart from one
	// record.
	filterBytesMax = 256 << 10
)

// messageReader reads and decodes the records of one topic for one request.
type messageReader struct {
	v       *pageRequest
	q       *messageQuery
	topic   string
	log     *browse.Topic
	decoder *decode.Decoder

	filter *filter.Filter // nil until a record needs it
	// broken is an error that no record has caused, so the search must not skip one for it.
	broken error
	// threw and undecoded describe the first record for which the filter threw, and the first that
	// the search could not decode.
	threw, undecoded string
	// withoutTable is set once the topic's table has cost time and has not helped.
	withoutTable bool
}

func (v *pageRequest) messageReader(topic string, q *messageQuery) (*messageReader, error) {
	if err := v.need(auth.Read, auth.Topic, topic); err != nil {
		return nil, err
	}
	if q.Searches() && v.fromOtherSite() {
		return nil, refuse(http.StatusForbidden, "This search comes from a link on another site, so it has not started. Check it, then press Search.")
	}
	client, err := v.client()
	if err != nil {
		return nil, err
	}
	log, err := browse.Open(v.ctx, client, topic)
	if err != nil {
		return nil, err
	}
	return &messageReader{v: v, q: q, topic: topic, log: log, decoder: decode.New(v.loadSchema)}, nil
}

// fromOtherSite reports whether another site has made the browser load this address. That site
// cannot read the answer, but the time that a search takes would tell it about the records.
func (v *pageRequest) fromOtherSite() bool {
	site := v.r.Header.Get("Sec-Fetch-Site")
	return site == "cross-site" || site == "same-site"
}

// loadSchema is a decode.Lookup. Load asks the registry before it reads the cache, and that request
// checks the visitor's rights.
func (v *pageRequest) loadSchema(ctx context.Context, ref serde.Ref) (*serde.Schema, error) {
	return v.cluster.SchemaCache.Load(ctx, func(_ context.Context, path string) (schema.Answer, error) { return v.schemas(path) }, ref)
}

// read reads a page, and passes it to use before the visitor's turn ends.
func (m *messageReader) read(q browse.Query, use func(*browse.Page) error) error {
	return m.v.withReadTurn(m.q.Searches(), func() error {
		defer func() {
			if m.filter != nil {
				m.filter.Close()
				m.filter = nil
			}
		}()
		q.NoRoom = m.v.console.cfg.Memory.CheckRoom(readBytes)
		if q.Budget = browseBudget; m.q.Searches() {
			q.Budget, q.Match = searchBudget, m.match
		}
		// The start of the process must not use up the budget. But most polls for new records find
		// none, and need no process.
		if q.Floor == nil && m.startFilter() != nil {
			return m.broken
		}
		page, err := m.readWithTable(q)
		switch {
		case m.broken != nil:
			return m.broken
		case err != nil:
			return refuse(http.StatusBadRequest, "%s", sentence(err.Error()))
		}
		return use(&page)
	})
}

func (m *messageReader) startFilter() error {
	if m.filter == nil && strings.TrimSpace(m.q.Filter) != "" {
		var err error
		if m.filter, err = filter.Start(m.v.ctx, m.q.Filter); err != nil && m.v.ctx.Err() == nil {
			err = refuse(http.StatusBadRequest, "%s", sentence(err.Error()))
		}
		m.broken = err
	}
	return m.broken
}

func (m *messageReader) decode(r *browse.Record) (key, value decode.Value) {
	return m.decoder.DecodeKey(m.v.ctx, serde.Key(&r.Record), m.q.Key), m.decoder.Decode(m.v.ctx, serde.Value(&r.Record), m.q.Value)
}

// match is a browse.Query.Match: the text must occur, and the filter must agree.
func (m *messageReader) match(records []browse.Record, until time.Time) (matches []bool, err error) {
	if err := m.startFilter(); err != nil {
		return nil, err
	}
	var asked []filter.Record
	var places []int // of asked, in records
	text := strings.ToLower(m.q.Text)
	for i, bytes := 0, 0; i < len(records) && bytes < filterBytesMax && (i == 0 || time.Now().Before(until)); i++ {
		r := &records[i]
		key, value := m.decode(r)
		// Any key that begins with a zero byte looks as if it had a schema, so only a chosen format counts.
		if problem := value.Problem; m.undecoded == "" && (problem != "" || key.Problem != "" && m.q.Key != decode.Auto) {
			m.undecoded = fmt.Sprintf("At partition %d, offset %d, %s", r.Partition, r.Offset, cmp.Or(problem, "for the key: "+key.Problem))
		}
		matches = append(matches, r.Unreadable == "" && containsText(text, key, value, r.Headers))
		if !matches[i] || m.filter == nil {
			continue
		}
		one := filter.Record{Key: filter.Part{Text: key.Text, JSON: key.IsJSON()}, Value: filter.Part{Text: value.Text, JSON: value.IsJSON()},
			Partition: r.Partition, Offset: int64(r.Offset), Timestamp: r.Timestamp}
		for _, h := range r.Headers {
			one.Headers = append(one.Headers, [2]string{h.Key, string(h.Value)})
		}
		asked, places, bytes = append(asked, one), append(places, i), bytes+len(key.Text)+len(value.Text)+r.Bytes()
	}
	if len(asked) == 0 {
		return matches, nil
	}
	verdicts, err := m.filter.Match(asked, until)
	m.broken = m.v.ctx.Err()
	for i, verdict := range verdicts {
		if matches[places[i]] = verdict.Match; verdict.Threw != "" && m.threw == "" {
			m.threw = fmt.Sprintf("At partition %d, offset %d: %s", asked[i].Partition, asked[i].Offset, verdict.Threw)
		}
	}
	if len(verdicts) < len(asked) {
		matches = matches[:places[len(verdicts)]]
	}
	return matches, err
}

// containsText reports whether a record has a text, which is in lower case.
func containsText(text string, key, value decode.Value, headers []record.Header) bool {
	has := func(s string) bool { return strings.Contains(strings.ToLower(s), text) }
	return text == "" || key.Contains(text) || value.Contains(text) ||
		slices.ContainsFunc(headers, func(h record.Header) bool { return has(h.Key) || has(string(h.Value)) })
}
