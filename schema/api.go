package schema

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"tidewater/internal/logio"
	"tidewater/schema/language"
)

// apiHandler handles one request. A raw value is written unchanged, any other as JSON.
type apiHandler func(r *http.Request) (any, error)

// rawSchemaText is a schema's own text.
type rawSchemaText string

// Answer is the answer for a client.
type Answer struct {
	Status int
	Body   []byte
	// Again means that this broker does not lead the topic, or its leadership is not yet confirmed.
	// Send the request to the leader: it was not executed, or is safe to repeat.
	Again bool
}

// Message returns the text of an answer that reports an error.
func (a Answer) Message() string {
	var refusal struct{ Message string }
	if json.Unmarshal(a.Body, &refusal) != nil {
		return string(a.Body)
	}
	return refusal.Message
}

// AnswerBytesMax limits an answer, which other brokers may forward.
const AnswerBytesMax = 32 << 20

// Do handles a request of the HTTP API of Confluent's registry. The caller has limited the size of
// its body.
func (r *Registry) Do(req *http.Request) Answer {
	out := answerRecorder{header: http.Header{}}
	r.api.ServeHTTP(&out, req)
	return out.Answer
}

// answerRecorder collects the answer of a route. Only the router itself writes to the client.
type answerRecorder struct {
	Answer
	header http.Header
}

func (a *answerRecorder) Header() http.Header    { return a.header }
func (a *answerRecorder) WriteHeader(status int) { a.Status = status }
func (a *answerRecorder) Write(b []byte) (int, error) {
	a.Body = append(a.Body, b...)
	return len(b), nil
}

func (r *Registry) routes() *http.ServeMux {
	mux := http.NewServeMux()
	for pattern, do := range map[string]apiHandler{
		"GET /{$}":           func(*http.Request) (any, error) { return struct{}{}, nil },
		"GET /schemas/types": func(*http.Request) (any, error) { return r.types(), nil },
		"GET /contexts":      r.getContexts,

		"GET /schemas":                       r.getSchemas,
		"GET /schemas/ids/{id}":              r.getByID,
		"GET /schemas/ids/{id}/schema":       r.getTextByID,
		"GET /schemas/ids/{id}/sources":      r.getSources, // for tables; other registries do not have this
		"GET /schemas/ids/{id}/subjects":     r.getSubjectsByID,
		"GET /schemas/ids/{id}/versions":     r.getVersionsByID,
		"GET /schemas/guids/{guid}":          r.getByGUID,
		"GET /schemas/guids/{guid}/sources":  r.getSourcesByGUID,
		"GET /schemas/guids/{guid}/subjects": r.getSubjectsByID, // for policies

		"GET /subjects":                                           r.getSubjects,
		"POST /subjects/{subject}":                                r.postLookup,
		"DELETE /subjects/{subject}":                              r.deleteSubject,
		"GET /subjects/{subject}/metadata":                        r.getByMetadata,
		"GET /subjects/{subject}/versions":                        r.getVersions,
		"POST /subjects/{subject}/versions":                       r.postVersion,
		"GET /subjects/{subject}/versions/{version}":              r.getVersion,
		"DELETE /subjects/{subject}/versions/{version}":           r.deleteVersion,
		"GET /subjects/{subject}/versions/{version}/schema":       r.getText,
		"GET /subjects/{subject}/versions/{version}/referencedby": r.getUsers,

		"POST /compatibility/subjects/{subject}/versions":           r.postCompatibility,
		"POST /compatibility/subjects/{subject}/versions/{version}": r.postCompatibility,

		"GET /config": r.getConfig, "PUT /config": r.putConfig, "DELETE /config": r.deleteConfig,
		"GET /config/{subject}": r.getConfig, "PUT /config/{subject}": r.putConfig, "DELETE /config/{subject}": r.deleteConfig,
		"GET /mode": r.getMode, "PUT /mode": r.putMode, "DELETE /mode": r.deleteMode,
		"GET /mode/{subject}": r.getMode, "PUT /mode/{subject}": r.putMode, "DELETE /mode/{subject}": r.deleteMode,
		"/": func(req *http.Request) (any, error) {
			return nil, fault(http.StatusNotFound, "HTTP 404 Not Found: %s %s is not part of the schema registry's API", req.Method, req.URL.Path)
		},
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, req *http.Request) {
			value, err := do(req)
			a := r.encode(req.Context(), value, err)
			a.Again = a.Again && !(errors.Is(err, errUnsure) && !Repeatable(req.Method))
			w.(*answerRecorder).Answer = a
		})
	}
	return mux
}

// largeAnswerBytes is the size above which answers are encoded in turns. Encoding takes about
// three times the size.
const largeAnswerBytes = 2 << 20

// encode is Tell, but a large answer waits for its turn, and needs free memory.
func (r *Registry) encode(ctx context.Context, value any, err error) Answer {
	if err != nil {
		return Refuse(err)
	}
	if bytes := encodedBytes(value); bytes > largeAnswerBytes && bytes <= AnswerBytesMax {
		free, err := take(ctx, r.reading)
		if err != nil {
			return Refuse(err)
		}
		defer free()
		const copies = 5 // in a buffer that doubles, and on the way to the client
		release, ok := r.cfg.Memory.Claim(copies * bytes)
		if !ok {
			return Refuse(fmt.Errorf("%w: too little memory is free for an answer of %d bytes: request fewer results, or raise the setting memory",
				logio.ErrBusy, bytes))
		}
		defer release()
	}
	return Tell(value, nil)
}

// Tell returns the answer for the result of a request.
func Tell(value any, err error) Answer {
	if err != nil {
		return Refuse(err)
	}
	if text, ok := value.(rawSchemaText); ok {
		return Answer{Status: http.StatusOK, Body: []byte(text)}
	}
	if err := enough(encodedBytes(value)); err != nil {
		return Refuse(err)
	}
	body, err := json.Marshal(value)
	switch {
	case err != nil:
		return Refuse(err)
	case enough(int64(len(body))) != nil:
		return Refuse(enough(int64(len(body))))
	}
	return Answer{Status: http.StatusOK, Body: body}
}

// enough returns an error if an answer is too large.
func enough(bytes int64) error {
	if bytes > AnswerBytesMax {
		return fault(http.StatusUnprocessableEntity, "The response is larger than %d bytes: request fewer results with offset and limit", AnswerBytesMax)
	}
	return nil
}

// Refuse returns the answer for an error.
func Refuse(err error) Answer {
	var e *Error
	again := false
	switch {
	case errors.As(err, &e):
	case errors.Is(err, logio.ErrReadOnly):
		e = fault(codeNotPermitted, "%v", err)
	case errors.Is(err, logio.ErrNotLeader), errors.Is(err, logio.ErrNotAvailable):
		again = true
		e = fault(codeNoLeader, "The registry has no leader at the moment, try again: %v", err)
	default:
		e = fault(codeStore, "Error in the backend data store, try again: %v", err)
	}
	body, err := json.Marshal(map[string]any{"error_code": e.Code, "message": fmt.Sprintf("%.*s", messageRunesMax, e.Text)})
	if err != nil {
		panic(err) // strings and numbers
	}
	return Answer{Status: e.Status(), Body: body, Again: again}
}

// Repeatable reports whether a request does no harm if it is carried out twice. If the deletion of
// the latest version is repeated, it deletes the version before, too.
func Repeatable(method string) bool { return method != http.MethodDelete }

func (r *Registry) types() (names []language.Name) {
	return slices.Sorted(maps.Keys(r.languages))
}

// ChangeOptions are the parameters of a query that decide what a change does.
type ChangeOptions struct {
	Permanent bool `json:"permanent"`
	Force     bool `json:"force"`
}

// ChangeOptionsOf returns the switches of a request.
func ChangeOptionsOf(req *http.Request) ChangeOptions {
	return ChangeOptions{is(req, "permanent"), is(req, "force")}
}

// is returns the value of a switch. Python's clients send True.
func is(req *http.Request, parameter string) bool {
	return strings.EqualFold(req.URL.Query().Get(parameter), "true")
}

// page returns the part of a list that the client requests.
func page[T any](req *http.Request, all []T) []T {
	q := req.URL.Query()
	if n, err := strconv.Atoi(q.Get("offset")); err == nil && n > 0 {
		all = all[min(n, len(all)):]
	}
	if n, err := strconv.Atoi(q.Get("limit")); err == nil && n >= 0 {
		all = all[:min(n, len(all))]
	}
	return append([]T{}, all...) // an empty list, not null
}

// versionOf returns the version in a path.
func versionOf(req *http.Request) (int, error) {
	text := req.PathValue("version")
	if text == "latest" || text == "-1" {
		return latest, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > math.MaxInt32 {
		return 0, fault(codeInvalidVersion,
			"The specified version '%s' is not a valid version id. Allowed values are between [1, 2^31-1] and the string \"latest\"", text)
	}
	return n, nil
}

func (r *Registry) body(req *http.Request, into any) error {
	if err := json.NewDecoder(req.Body).Decode(into); err != nil {
		return fault(http.StatusUnprocessableEntity, "The request body is not valid JSON for this endpoint: %v", err)
	}
	return nil
}
