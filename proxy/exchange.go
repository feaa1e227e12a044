package proxy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/loopback"
	"tidewater/broker/registry"
	"tidewater/internal/httpserver/webguard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/loglimit"
	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/security/auth"
)

const (
	// recordsBytesMax limits a body with records, and one record of a stream. bodyBytesMax limits all
	// other bodies.
	recordsBytesMax, bodyBytesMax = 8 << 20, 1 << 20
	// bodyFactor is about how much memory a byte of a body needs until it is in the log: the body, its
	// records, their batch, and the request with that batch.
	bodyFactor = 4
	// itemBytes is about what a record needs in addition, with its part of the answer.
	itemBytes = 256
	// usualBytes is more than most bodies have, and most records of a stream.
	usualBytes = 256 << 10
	// listingBytes is reserved for an answer that lists what the cluster has.
	listingBytes = 4 << 20
	// bodyWithin is how long a client may take to send a body, and answerWithin to read an answer.
	bodyWithin, answerWithin = 20 * time.Second, 20 * time.Second
	// requestTimeout limits the work for a request, in addition to a poll's wait.
	requestTimeout = 20 * time.Second

	mediaV2, mediaJSON = "application/vnd.kafka.v2+json", "application/json"
)

// ListenerConfig is how clients reach the proxy.
type ListenerConfig struct {
	registry.Security
	// Hosts are the names of this broker, in addition to localhost and IP addresses.
	Hosts []string
	Lines *loglimit.Lines
}

// Handler returns the HTTP API.
func (p *Proxy) Handler(door ListenerConfig) http.Handler {
	byPath := map[string][]route{"/": nil}
	for _, r := range routes() {
		byPath[r.path] = append(byPath[r.path], r)
	}
	byPath["/{$}"], byPath["/"] = byPath["/"], nil
	mux := http.NewServeMux()
	for path, all := range byPath {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			x := &exchange{Proxy: p, door: &door, w: w, r: r, status: http.StatusOK, media: mediaV2}
			if strings.HasPrefix(r.URL.Path, "/v3/") {
				x.media = mediaJSON
			}
			x.serve(all)
		})
	}
	return webguard.Sites(door.Hosts, "http-hosts", door.Lines, p.audit.Logins(auditlog.Proxy, mux))
}

// exchange is one request and its answer.
type exchange struct {
	*Proxy
	door  *ListenerConfig
	w     http.ResponseWriter
	r     *http.Request
	life  context.Context    // of the whole request
	ctx   context.Context    // of its current step
	stop  context.CancelFunc // of ctx
	kafka *client.Client

	status int
	media  string            // of the answer
	memory *fair.Reservation // until the answer is written
	growth *fair.Reservation // see holdGrowth; until the records are sent
}

// streamedResponse is the result of a handler that has written its answer itself.
type streamedResponse struct{}

// serve answers with the route for the request's method.
func (x *exchange) serve(all []route) {
	var abort context.CancelFunc
	x.life, abort = context.WithCancel(x.r.Context())
	defer abort()
	defer context.AfterFunc(x.closed, abort)()
	x.renew(requestTimeout)
	defer func() {
		x.stop()
		x.memory.Release()
		x.growth.Release()
	}()
	// net/http reads what is left of a body before it answers. Every connection here has deadlines.
	if x.r.ContentLength != 0 {
		_ = http.NewResponseController(x.w).SetReadDeadline(time.Now().Add(bodyWithin))
	}

	// HEAD has no route. For a poll, it would drop records.
	chosen := route{operation: "unknown", do: func(x *exchange) (any, error) { return nil, x.noRoute(all) }}
	if i := slices.IndexFunc(all, func(r route) bool { return r.method == x.r.Method }); i >= 0 {
		chosen = all[i]
	}
	var value any
	err := x.logIn()
	if err == nil && x.closing.Err() != nil {
		x.w.Header().Set("Connection", "close") // the next one may lead to another broker
		err = fault.New(fault.Unavailable, "the broker is shutting down; send the request to another one")
	}
	if err == nil {
		err = x.checkUnused(chosen)
	}
	if err == nil {
		value, err = chosen.do(x)
	}
	if err != nil {
		value = x.refusal(err)
	}
	x.count(chosen.operation, x.write(value))
}

// renew gives the next step of the request its own time.
func (x *exchange) renew(timeout time.Duration) {
	if x.stop != nil {
		x.stop()
	}
	x.ctx, x.stop = context.WithTimeout(x.life, timeout)
}

func (x *exchange) noRoute(all []route) error {
	if len(all) == 0 {
		return fault.New(fault.NotFound, "HTTP 404 Not Found: the proxy has no such path; /openapi.json lists its paths")
	}
	var methods []string
	for _, r := range all {
		methods = append(methods, r.method)
	}
	x.w.Header().Set("Allow", strings.Join(methods, ", "))
	return fault.New(fault.WrongMethod, "HTTP 405 Method Not Allowed: want %s", strings.Join(methods, " or "))
}

// logIn finds out who asks.
func (x *exchange) logIn() error {
	// Without a login and TLS, only the name of the host tells a web page from a client (DNS
	// rebinding). A container gets the requests to a published loopback port on another address.
	if x.door.Logins == nil && x.r.TLS == nil {
		if err := webguard.CheckHost(x.r, x.door.Hosts, "http-hosts"); err != nil {
			return fault.New(http.StatusForbidden, "%v", err)
		}
	}
	who, err := x.door.Identify("proxy", x.r)
	if err != nil && auth.HTTPStatus(err) == http.StatusTooManyRequests {
		return fault.New(fault.TooMany, "%v", err)
	} else if err != nil {
		return fault.New(fault.NoLogin, "log in with user and password, as to Kafka: %v", err)
	}
	x.kafka = x.brokers.As(who)
	return x.Proxy.memory.Admit(&who)
}

// refusal sets status and headers for an error, and returns the body.
func (x *exchange) refusal(err error) *fault.Error {
	e := fault.Of(err)
	if x.media == mediaJSON {
		e = inV3(e)
	}
	switch x.status = e.Code.Status(); x.status {
	case http.StatusUnauthorized:
		x.w.Header().Set("WWW-Authenticate", `Basic realm="tidewater"`)
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		x.w.Header().Set("Retry-After", strconv.Itoa(int(e.RetryAfter.Seconds())+1))
	}
	return e
}

// write sends an answer, and returns its status. value is nil for no body, or format.JSON, or it is
// marshaled.
func (x *exchange) write(value any) int {
	if value == (streamedResponse{}) {
		return x.status
	}
	control := http.NewResponseController(x.w)
	_ = control.SetWriteDeadline(time.Now().Add(answerWithin)) // net/http removes it after the request
	x.w.Header().Set("Cache-Control", "no-store")
	if value == nil {
		x.w.WriteHeader(http.StatusNoContent)
		return http.StatusNoContent
	}
	body, ok := value.(format.JSON)
	if !ok {
		body, _ = json.Marshal(value) // answers have only texts and numbers
	}
	x.hold(len(body))
	x.w.Header().Set("Content-Type", x.media)
	x.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	x.w.WriteHeader(x.status)
	_, _ = x.w.Write(body) // a client that went away is no loss
	return x.status
}

// reserve replaces the memory of the exchange. While it waits, it keeps only what is in use.
func (x *exchange) reserve(bytes int64, inUse int) error {
	x.memory.Resize(inUse)
	memory, err := x.Proxy.memory.Reserve(x.ctx, &x.kafka.Who, bytes)
	x.memory.Release()
	x.memory = memory
	return err
}

// hold counts an answer toward the client's memory until it is written. It does not wait: the
// request has had its effect.
func (x *exchange) hold(bytes int) {
	if x.memory == nil && bytes > limits.FreeBytes {
		x.memory = x.Proxy.memory.Open(limits.ClientOf(&x.kafka.Who))
	}
	x.memory.Resize(bytes)
}

// holdGrowth counts the bytes by which encoded records exceed their JSON. The defaults of a schema
// can turn a small body into megabytes. It returns an error if the client then holds too much.
func (x *exchange) holdGrowth(bytes int) error {
	if bytes <= limits.FreeBytes {
		return nil
	}
	if x.growth == nil {
		x.growth = x.Proxy.memory.Open(limits.ClientOf(&x.kafka.Who))
	}
	x.growth.Resize((bodyFactor - 1) * bytes) // all copies except the body
	return x.Proxy.memory.Admit(&x.kafka.Who)
}

// mediaType returns the type of the body, without parameters.
func (x *exchange) mediaType() string {
	kind, _, _ := mime.ParseMediaType(x.r.Header.Get("Content-Type")) // what cannot be read is no type of ours
	return kind
}

// checkMediaType accepts only the types of JSON. A web page needs a preflight to send these.
func (x *exchange) checkMediaType() error {
	kind := x.mediaType()
	if kind == mediaJSON || strings.HasPrefix(kind, "application/vnd.kafka") && strings.HasSuffix(kind, "+json") {
		return nil
	}
	return fault.New(fault.MediaType, "HTTP 415 Unsupported Media Type: send the header Content-Type: %s", x.media)
}

// bodyMemory returns the memory for a body with so many records or other items.
func bodyMemory(bytes int64, items int) int64 { return bodyFactor*bytes + itemBytes*int64(items) }

// itemsIn returns how many records a body can have at most.
func itemsIn(bytes int64) int { return int(min(bytes/int64(len("{},")), recordsMax)) }

// body reads the body, which is JSON or empty.
func (x *exchange) body(bytesMax int64) (format.JSON, error) {
	size := x.r.ContentLength
	if size == 0 {
		return nil, nil
	}
	if err := x.checkMediaType(); err != nil {
		return nil, err
	}
	tooLarge := fault.New(fault.TooLarge, "the body has more than %d bytes; send several smaller requests", bytesMax)
	if size > bytesMax {
		return nil, tooLarge
	}
	// A small body gets its memory when it has arrived, and one of unknown length gets it in steps.
	var text bytes.Buffer
	steps := []int64{size}
	if size < 0 {
		steps = []int64{limits.FreeBytes, usualBytes, bytesMax}
	}
	for _, step := range steps {
		if step > limits.FreeBytes {
			if err := x.reserve(bodyMemory(step, itemsIn(step)), text.Cap()); err != nil {
				return nil, err
			}
		}
		text.Grow(int(max(size, 0)) + bytes.MinRead)
		if _, err := text.ReadFrom(io.LimitReader(x.r.Body, step+1-int64(text.Len()))); err != nil {
			return nil, readError(err)
		}
		if int64(text.Len()) <= step {
			return x.parse(text.Bytes())
		}
	}
	return nil, tooLarge
}

// parse validates a body that has arrived.
func (x *exchange) parse(text []byte) (format.JSON, error) {
	x.renew(requestTimeout)
	_ = http.NewResponseController(x.w).SetReadDeadline(time.Time{}) // as in serve
	if size := int64(len(text)); x.memory == nil {
		if err := x.reserve(bodyMemory(size, itemsIn(size)), 0); err != nil {
			return nil, err
		}
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, nil
	}
	return format.ParseJSON(text)
}

func readError(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fault.New(fault.Timeout, "the body did not arrive within %v", bodyWithin)
	}
	return fault.New(fault.Malformed, "read the body: %v", err)
}

// decode reads a body into a struct.
func (x *exchange) decode(into any) error {
	body, err := x.body(bodyBytesMax)
	if err != nil {
		return err
	}
	return format.Decode(body, into)
}

// url returns the address of a path as the client reaches it, also through a load balancer.
func (x *exchange) url(path string) string {
	if x.r.TLS != nil || x.r.Header.Get("X-Forwarded-Proto") == "https" {
		return "https://" + x.r.Host + path
	}
	return "http://" + x.r.Host + path
}

func (x *exchange) topic(create bool) (*client.Topic, error) {
	return x.kafka.Topic(x.ctx, x.r.PathValue("topic"), create)
}

// pathPartition returns the partition that the path names.
func (x *exchange) pathPartition() (*client.PartitionPosition, error) {
	t, err := x.topic(false)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseInt(x.r.PathValue("partition"), 10, 32)
	if err != nil {
		return nil, fault.New(fault.NoPartition, "a partition is a number from 0 on")
	}
	return &client.PartitionPosition{Topic: t, Partition: int32(n), Position: loopback.NoPosition}, t.Check(int32(n))
}
