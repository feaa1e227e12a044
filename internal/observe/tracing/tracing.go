// Package tracing records OpenTelemetry spans for requests and background work. A nil *Tracer is
// off: its callers check for nil, and then do nothing else.
//
// Spans are recorded after their work has ended, with its times. So the loops that poll for work
// leave no span when they found none, and no span is open while a log or a lock is in use.
// Package otlp has the SDK and the exporter; only the command imports it.
//
// There are no goroutines. A mutex guards the steps of each Iteration.
package tracing

import (
	"context"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

const (
	// stepsMax bounds the child spans of one Iteration. The exporter's queue has 2,048 spans by
	// default.
	stepsMax = 256
	// textBytesMax bounds a text in a span, since clients choose some of them.
	textBytesMax = 512
)

// Tracer records spans. It is safe for concurrent use.
type Tracer struct{ tracer trace.Tracer }

// New returns a Tracer that passes its spans to the provider.
func New(p trace.TracerProvider) *Tracer { return &Tracer{p.Tracer("tidewater")} }

// Text returns an attribute for any bytes. One string that is not UTF-8 would make the export of
// a whole batch of spans fail.
func Text(key, value string) attribute.KeyValue { return attribute.String(key, clean(value)) }

func clean(text string) string {
	// The copy lets go of a long text while the span waits in the queue.
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), textBytesMax)], "?"))
}

// Request records a client's request that ends now. describe is called only if the span is sampled.
func (t *Tracer) Request(name string, began time.Time, describe func() ([]attribute.KeyValue, error)) {
	_, span := t.tracer.Start(context.Background(), name, trace.WithTimestamp(began), trace.WithSpanKind(trace.SpanKindServer))
	if !span.IsRecording() {
		return
	}
	attributes, err := describe()
	finish(span, time.Now(), attributes, err)
}

func finish(span trace.Span, ended time.Time, attributes []attribute.KeyValue, err error) {
	span.SetAttributes(attributes...)
	if err != nil {
		span.SetStatus(codes.Error, clean(err.Error()))
	}
	span.End(trace.WithTimestamp(ended))
}

// Iteration is one turn of a background loop. It collects the steps that are made with its context.
type Iteration struct {
	tracer trace.Tracer
	name   string
	began  time.Time

	mu      sync.Mutex
	steps   []Step
	leftOut int
	wrote   bool
}

// Step is a call to the store, which becomes a child span.
type Step struct {
	Name, Key    string
	Began, Ended time.Time
	Bytes        int64
	Write        bool // it stores an object
	Err          error
}

type iterationKey struct{}

// Begin starts an Iteration, and returns the context for its steps. If t is nil, so is the
// Iteration.
func (t *Tracer) Begin(ctx context.Context, name string) (context.Context, *Iteration) {
	if t == nil {
		return ctx, nil
	}
	w := &Iteration{tracer: t.tracer, name: name, began: time.Now()}
	return context.WithValue(ctx, iterationKey{}, w), w
}

// IterationOf returns the Iteration to which a context belongs, or nil.
func IterationOf(ctx context.Context) *Iteration {
	w, _ := ctx.Value(iterationKey{}).(*Iteration)
	return w
}

// Add adds a step that has ended.
func (w *Iteration) Add(s Step) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.wrote = w.wrote || s.Write
	if len(w.steps) == stepsMax {
		w.leftOut++
		return
	}
	w.steps = append(w.steps, s)
}

// End records the Iteration with its steps, if it has stored an object or failed. w may be nil.
func (w *Iteration) End(err error, attributes ...attribute.KeyValue) {
	if w == nil {
		return
	}
	w.mu.Lock()
	steps, leftOut, wrote := w.steps, w.leftOut, w.wrote
	w.mu.Unlock()
	if !wrote && err == nil {
		return
	}
	ctx, span := w.tracer.Start(context.Background(), w.name, trace.WithTimestamp(w.began))
	if !span.IsRecording() {
		return
	}
	for _, s := range steps {
		_, child := w.tracer.Start(ctx, s.Name, trace.WithTimestamp(s.Began), trace.WithSpanKind(trace.SpanKindClient))
		finish(child, s.Ended, []attribute.KeyValue{Text("tidewater.object.key", s.Key), attribute.Int64("tidewater.bytes", s.Bytes)}, s.Err)
	}
	span.SetAttributes(attributes...)
	finish(span, time.Now(), []attribute.KeyValue{attribute.Int("tidewater.spans_left_out", leftOut)}, err)
}
