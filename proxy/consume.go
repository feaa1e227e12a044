package proxy

import (
	"cmp"
	"math"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"tidewater/proxy/format"
	"tidewater/proxy/internal/consumer"
	"tidewater/proxy/internal/fault"
)

const (
	// cursorHeader has a poll's cursor, in both directions. nextOffsetHeader says where a read by
	// offset continues.
	cursorHeader, nextOffsetHeader = "Tidewater-Cursor", "Tidewater-Next-Offset"
	// nameBytesMax limits the names of groups and instances, and cursors.
	nameBytesMax = 255
)

// call returns a call to an instance.
func (x *exchange) call(verb consumer.Verb, instance string) (*consumer.Call, error) {
	c := &consumer.Call{Name: consumer.Name{Who: x.kafka.Who, Group: x.r.PathValue("group"), Instance: instance}, Verb: verb}
	c.Cursor = x.r.Header.Get(cursorHeader)
	c.Cursor = c.Cursor[:min(len(c.Cursor), nameBytesMax)]
	for _, name := range []string{c.Group, c.Instance} {
		if len(name) > nameBytesMax || !utf8.ValidString(name) || name == "." || name == ".." || name == "/" {
			return nil, fault.New(fault.BadOption, "the name of a group or an instance has 1 to %d bytes of UTF-8, and is a valid part of a path", nameBytesMax)
		}
	}
	return c, nil
}

func (x *exchange) createConsumer() (any, error) {
	body, err := x.body(bodyBytesMax)
	var name string
	if err == nil {
		name, err = consumer.NameIn(body)
	}
	if err != nil {
		return nil, err
	}
	c, err := x.call(consumer.Create, cmp.Or(name, "rest-consumer-"+uuid.NewString()))
	if err != nil {
		return nil, err
	}
	c.Body = body
	a, err := x.consumers.Do(x.ctx, c)
	if err != nil {
		return nil, err
	}
	x.w.Header().Set(cursorHeader, a.Cursor)
	return struct {
		ID  string `json:"instance_id"`
		URI string `json:"base_uri"`
	}{c.Instance, x.url("/consumers/" + url.PathEscape(c.Group) + "/instances/" + url.PathEscape(c.Instance))}, nil
}

// calling returns the handler that passes a request to its instance.
func calling(verb consumer.Verb) func(*exchange) (any, error) {
	return func(x *exchange) (any, error) {
		c, err := x.call(verb, x.r.PathValue("instance"))
		if err == nil && x.r.Method != http.MethodDelete { // see checkUnused
			c.Body, err = x.body(bodyBytesMax)
		}
		if err != nil {
			return nil, err
		}
		a, err := x.consumers.Do(x.ctx, c)
		switch {
		case err == nil && verb == consumer.Commit:
			return []struct{}{}, nil // as in Confluent's proxy
		case err != nil || a.Body == nil:
			return nil, err
		}
		return format.JSON(a.Body), nil
	}
}

// number returns a parameter of the query, and unset if it is missing or negative.
func (x *exchange) number(name string, unset int64) (int64, error) {
	query := x.r.URL.Query()
	if !query.Has(name) {
		return unset, nil
	}
	n, err := strconv.ParseInt(query.Get(name), 10, 64)
	if err != nil {
		return 0, fault.New(fault.Malformed, "the parameter %s must be a whole number", name)
	}
	if n < 0 {
		return unset, nil
	}
	return n, nil
}

// want reads the parameters of a poll. The timeout is negative if there is none.
func (x *exchange) want() (w consumer.PollOptions, timeout time.Duration, _ error) {
	ms, err1 := x.number("timeout", -1)
	bytes, err2 := x.number("max_bytes", math.MaxInt32)
	count, err3 := x.number("count", math.MaxInt32)
	w.Bytes, w.Count = int(min(bytes, math.MaxInt32)), int(min(count, math.MaxInt32))
	acceptsAny := len(x.r.Header.Values("Accept")) == 0
	for part := range strings.SplitSeq(strings.Join(x.r.Header.Values("Accept"), ","), ",") {
		kind, _, _ := mime.ParseMediaType(part) // what cannot be read is no type of ours
		if f := formatOf(kind); f != "" {
			w.Formats = append(w.Formats, f)
		}
		acceptsAny = acceptsAny || kind == "*/*" || kind == "application/*" || kind == mediaJSON || kind == mediaV2
	}
	if w.Formats == nil && !acceptsAny {
		return w, 0, fault.New(fault.Unacceptable, "HTTP 406 Not Acceptable: accept %s, or the type of another format", format.PlainJSON.MediaType())
	}
	return w, time.Duration(min(ms, consumer.TimeoutMax.Milliseconds())) * time.Millisecond, cmp.Or(err1, err2, err3)
}

// fromBrowser reports whether a browser sends a request. All of them name the engine Gecko, and a
// page cannot change that in a request to another site.
func (x *exchange) fromBrowser() bool { return strings.Contains(x.r.UserAgent(), "Gecko") }

func (x *exchange) poll() (any, error) {
	// A poll is a GET that moves the position. Over plain HTTP to another machine, a browser does not
	// mark a GET as one from another site, so an image could make a consumer skip records. Such a
	// request cannot have a cursor.
	if x.fromBrowser() && x.r.Header.Get(cursorHeader) == "" {
		return nil, fault.New(http.StatusForbidden, "a poll from a browser needs the header %s", cursorHeader)
	}
	c, err := x.call("", x.r.PathValue("instance"))
	var timeout time.Duration
	if err == nil {
		c.Want, timeout, err = x.want()
	}
	if err != nil {
		return nil, err
	}
	x.renew(consumer.TimeoutMax + requestTimeout)
	a, err := x.consumers.Poll(x.ctx, *c, timeout)
	if err != nil {
		return nil, err
	}
	x.w.Header().Set(cursorHeader, a.Cursor)
	return x.records(a), nil
}

func (x *exchange) records(a consumer.Answer) format.JSON {
	x.memory, x.media = a.Memory, a.Format.MediaType()
	x.consumed.Add(int64(a.Records))
	return a.Body
}

// readPartition returns the records from an offset on. It changes nothing, so it is safe to repeat.
func (x *exchange) readPartition() (any, error) {
	want, timeout, err := x.want()
	if err != nil {
		return nil, err
	}
	offset, err := x.number("offset", -1)
	if err != nil || offset < 0 {
		return nil, fault.New(fault.Malformed, "want the parameter offset, with a number from 0 on")
	}
	level := cmp.Or(x.r.URL.Query().Get("isolation.level"), "read_uncommitted")
	if level != "read_uncommitted" && level != "read_committed" {
		return nil, fault.New(fault.Malformed, "want the isolation.level read_uncommitted or read_committed")
	}
	at, err := x.pathPartition()
	if err != nil {
		return nil, err
	}
	if at.Offset, want.Formats = offset, append(want.Formats, format.Binary); timeout < 0 {
		timeout = consumer.TimeoutDefault
	}
	x.renew(consumer.TimeoutMax + requestTimeout)
	a, err := x.consumers.Read(x.ctx, x.kafka, at, level == "read_committed", want, timeout)
	if err != nil {
		return nil, err
	}
	x.w.Header().Set(nextOffsetHeader, strconv.FormatInt(at.Offset, 10))
	return x.records(a), nil
}
