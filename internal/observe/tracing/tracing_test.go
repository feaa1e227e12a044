package tracing

import (
	"errors"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func recorded(options ...sdk.TracerProviderOption) (*Tracer, *tracetest.SpanRecorder) {
	spans := tracetest.NewSpanRecorder()
	return New(sdk.NewTracerProvider(append(options, sdk.WithSpanProcessor(spans))...)), spans
}

func TestOffAllocatesNothing(t *testing.T) {
	var off *Tracer
	if n := testing.AllocsPerRun(100, func() {
		ctx, work := off.Begin(t.Context(), "upload")
		if IterationOf(ctx) != nil {
			t.Error("there is a Work")
		}
		work.End(nil)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// Shows that a loop that only looked for work leaves no span, that a failure does, and that the
// steps of an Iteration are bounded.
func TestOnlyWorkThatWroteOrFailedIsRecorded(t *testing.T) {
	tracer, spans := recorded()
	ctx, idle := tracer.Begin(t.Context(), "idle")
	IterationOf(ctx).Add(Step{Name: "get"})
	idle.End(nil)
	_, failed := tracer.Begin(t.Context(), "failed")
	failed.End(errors.New("no \xff"))
	if got := spans.Ended(); len(got) != 1 || got[0].Status() != (sdk.Status{Code: codes.Error, Description: "no ?"}) {
		t.Fatalf("spans %v, want only the failure", got)
	}
	_, busy := tracer.Begin(t.Context(), "busy")
	for i := range stepsMax + 5 {
		busy.Add(Step{Name: "put", Write: i > stepsMax})
	}
	busy.End(nil)
	got := spans.Ended()[1:]
	if len(got) != stepsMax+1 || got[0].Parent().SpanID() != got[stepsMax].SpanContext().SpanID() {
		t.Errorf("%d spans, want a parent with %d children", len(got), stepsMax)
	}
}

func TestRequestThatIsNotSampledIsNotDescribed(t *testing.T) {
	tracer, _ := recorded(sdk.WithSampler(sdk.NeverSample()))
	tracer.Request("produce", time.Now(), func() ([]attribute.KeyValue, error) {
		t.Error("described")
		return nil, nil
	})
}

func TestTextIsShortAndValid(t *testing.T) {
	if got := Text("k", "\xff"+strings.Repeat("ä", textBytesMax)).Value.AsString(); len(got) > textBytesMax || !utf8.ValidString(got) {
		t.Errorf("%q", got)
	}
}
