package console

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidewater/console/internal/browse"
	"tidewater/console/jsonfields"
	"tidewater/schema/decode"
)

// messagesPerPage is the most rows of a page.
const messagesPerPage = 50

// messageQuery is the address of a list of messages. The exported fields are those of its form.
type messageQuery struct {
	From                    string // newest, oldest, offset, time or before
	Offset, Time, Partition string
	Key, Value              decode.Format
	Text, Filter            string
	Uncommitted, Follow     bool
	// Columns is the text that names the Fields of values that get a column.
	Columns string
	Fields  []string

	// looked, skipped and found are what earlier requests of this search have done.
	looked, skipped, found int64
	// withoutTable makes a search read every record.
	withoutTable bool
	read         browse.Query
	form         url.Values // the form's parameters that are set
}

// timeLayouts are the forms of the parameter "time". Those without a zone are UTC.
var timeLayouts = []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateTime, time.DateOnly}

// parseMessageQuery also returns the query if it fails, so that the form keeps what was typed.
func parseMessageQuery(in url.Values) (*messageQuery, error) {
	q := &messageQuery{form: url.Values{}}
	get := func(name, otherwise string) string {
		text := in.Get(name)
		if text != "" && text != otherwise {
			q.form.Set(name, text)
		}
		return cmp.Or(text, otherwise)
	}
	if q.From, q.Follow = "newest", in.Get("follow") != ""; !q.Follow {
		q.From = get("from", "newest")
	}
	q.Partition, q.Text, q.Filter, q.Uncommitted = get("partition", ""), get("text", ""), get("filter", ""), get("uncommitted", "") != ""
	q.Key, q.Value = decode.Format(get("key", string(decode.Auto))), decode.Format(get("value", string(decode.Auto)))
	looked, _ := strconv.ParseUint(in.Get("looked"), 10, 60) // these are only shown
	skipped, _ := strconv.ParseUint(in.Get("skipped"), 10, 60)
	found, _ := strconv.ParseUint(in.Get("found"), 10, 60)
	q.Columns, q.withoutTable = get("columns", ""), get("table", "") == "off"
	q.looked, q.skipped, q.found = int64(looked), int64(skipped), min(int64(found), messagesPerPage-1)
	q.read = browse.Query{Partition: browse.AllPartitions, Uncommitted: q.Uncommitted, Limit: messagesPerPage - int(q.found)}
	switch q.From {
	case "offset":
		q.Offset = get("offset", "")
	case "time", "before":
		q.Time = get("time", "")
	}
	return q, q.check(in)
}

func (q *messageQuery) check(in url.Values) (err error) {
	bad := func(format string, args ...any) error { return refuse(http.StatusBadRequest, format, args...) }
	if !slices.Contains(decode.Choices(), q.Key) || !slices.Contains(decode.Choices(), q.Value) {
		return bad("The address names a format that does not exist. Choose one from the list.")
	}
	if q.Fields, err = jsonfields.ParsePaths(q.Columns); err != nil {
		return bad("%s", sentence(err.Error()))
	}
	if q.Partition != "" {
		n, err := strconv.ParseUint(q.Partition, 10, 31)
		if err != nil {
			return bad("The partition is not a number. Leave it empty for all partitions.")
		}
		q.read.Partition = int32(n)
	}
	switch q.read.Backward = q.From == "newest" || q.From == "before"; q.From {
	case "newest", "oldest":
	case "offset":
		n, err := strconv.ParseUint(strings.ReplaceAll(strings.TrimSpace(q.Offset), ",", ""), 10, 63)
		if err != nil {
			return bad("Enter the offset as a number, 0 or more.")
		}
		q.read.Offset = new(int64(n))
	case "time", "before":
		for _, layout := range timeLayouts {
			if at, err := time.Parse(layout, q.Time); err == nil {
				q.read.Time, q.Time = at, at.UTC().Format("2006-01-02T15:04:05.999")
			}
		}
		if q.read.Time.IsZero() {
			return bad("Enter a date and a time in UTC, such as 2026-01-31T06:00.")
		}
	default:
		return bad("The address names a start that does not exist. Choose one from the list.")
	}
	if q.read.Cursor, err = browse.ParseCursor(in.Get("at")); err == nil {
		q.read.Floor, err = browse.ParseCursor(in.Get("since"))
	}
	if err != nil {
		return bad("%s", sentence(err.Error()))
	}
	return nil
}

// Searches reports whether only some messages are wanted.
func (q *messageQuery) Searches() bool { return q.Text != "" || strings.TrimSpace(q.Filter) != "" }

// url returns path with the form's parameters and further pairs of name and value.
func (q *messageQuery) url(path string, pairs ...string) string {
	all := maps.Clone(q.form)
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			all.Set(pair[0], pair[1])
		}
	}
	return strings.TrimSuffix(path+"?"+all.Encode(), "?")
}

// formats returns the query string that keeps the chosen formats on a message's own page.
func (q *messageQuery) formats() string {
	only := url.Values{}
	for _, name := range []string{"key", "value"} {
		if q.form.Has(name) {
			only.Set(name, q.form.Get(name))
		}
	}
	return strings.TrimSuffix("?"+only.Encode(), "?")
}
