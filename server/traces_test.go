package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"tidewater/internal/observe/tracing"
)

// Shows that produce, fetch, uploads and table commits leave spans, and that the calls to the store
// are children of the work that made them.
func TestRequestsAndBackgroundWorkAreTraced(t *testing.T) {
	w := newWorld(t)
	spans := tracetest.NewSpanRecorder()
	cfg := w.config()
	cfg.Tracer = tracing.New(sdk.NewTracerProvider(sdk.WithSpanProcessor(spans)))
	n := openNode(t, cfg)
	n.topic("t", 1, withTable())
	n.fill("t", 0, 0, 1)
	n.mustHold("t", 0, 1)
	n.produce("missing", 0, batchOf(t, nil, nil))
	for _, want := range [][]string{
		{"/produce Unset", "messaging.destination.name=t", "messaging.batch.message_count=1"},
		{"/produce Error", "messaging.batch.message_count=0"},
		{"/fetch Unset", "messaging.destination.name=t", "messaging.batch.message_count=1"},
		{"upload segments/bucket put_stream Unset", ".segment"},
		{"/table commit Unset", "tidewater.table=topics.t", "tidewater.rows=1"},
		{"table commit/bucket put", ".parquet"},
	} {
		until(t, fmt.Sprint("a span has ", want), func() error { return hasSpan(spans.Ended(), want) })
	}
	// A segment may have reached the bucket before a tail object, so write until one does.
	next := 1
	until(t, "a tail object is traced", func() error {
		n.fill("t", 0, next, next+1)
		next++
		return hasSpan(spans.Ended(), []string{"upload tail/bucket put Unset"})
	})
}

// hasSpan looks for a span whose text, "PARENT/NAME STATUS KEY=VALUE ...", has all the parts.
func hasSpan(spans []sdk.ReadOnlySpan, parts []string) error {
	names := map[string]string{}
	for _, s := range spans {
		names[s.SpanContext().SpanID().String()] = s.Name()
	}
	for _, s := range spans {
		text := fmt.Sprintf("%s/%s %s", names[s.Parent().SpanID().String()], s.Name(), s.Status().Code)
		for _, a := range s.Attributes() {
			text += fmt.Sprintf(" %s=%v", a.Key, a.Value.AsInterface())
		}
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) }) {
			return nil
		}
	}
	return fmt.Errorf("none of %d spans", len(spans))
}
