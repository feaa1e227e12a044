package otlp

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"

	"tidewater/internal/observe/tracing"
)

// setOnly replaces the OTEL_ variables with these, given as NAME=VALUE without the prefix.
func setOnly(t *testing.T, variables ...string) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "OTEL_") {
			t.Setenv(name, "")
		}
	}
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		t.Setenv("OTEL_"+name, value)
	}
}

func TestEnvironmentDecides(t *testing.T) {
	const endpoint = "EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1"
	for variables, want := range map[string]string{
		"SERVICE_NAME=x":       "off",
		endpoint:               "on",
		"TRACES_EXPORTER=otlp": "on",
		"EXPORTER_OTLP_TRACES_ENDPOINT=https://a": "on",
		endpoint + " SDK_DISABLED=TRUE":           "off",
		endpoint + " TRACES_EXPORTER=none":        "off",
		endpoint + " EXPORTER_OTLP_PROTOCOL=grpc": "error",
		"TRACES_EXPORTER=zipkin":                  "error",
		"EXPORTER_OTLP_ENDPOINT=collector:4318":   "error",
	} {
		setOnly(t, strings.Fields(variables)...)
		tracer, stop, err := Open(Config{Failed: func(error) {}})
		stop()
		if (tracer != nil) != (want == "on") || (err != nil) != (want == "error") {
			t.Errorf("%s: tracer %v, error %v, want %s", variables, tracer, err, want)
		}
	}
}

// Shows that spans arrive as OTLP with the headers and the service of the environment, even if a
// client chose a text that is not UTF-8.
func TestSpansArriveAsOTLP(t *testing.T) {
	arrived := make(chan *collector.ExportTraceServiceRequest, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		m := &collector.ExportTraceServiceRequest{}
		if err := proto.Unmarshal(body, m); err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("X-Key") != "k" {
			t.Errorf("request to %s with headers %v: %v", r.URL, r.Header, err)
		}
		arrived <- m
	}))
	defer receiver.Close()
	setOnly(t, "EXPORTER_OTLP_ENDPOINT="+receiver.URL, "EXPORTER_OTLP_HEADERS=x-key=k", "SERVICE_NAME=logs", "BSP_SCHEDULE_DELAY=1")
	failed := make(chan error, 1)
	tracer, stop, err := Open(Config{Node: 7, Failed: func(err error) { failed <- err }})
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	tracer.Request("produce", time.Now(), func() ([]attribute.KeyValue, error) { return []attribute.KeyValue{tracing.Text("id", "a\xff")}, nil })
	select {
	case err := <-failed:
		t.Fatal(err)
	case m := <-arrived:
		who := map[string]string{}
		for _, a := range m.ResourceSpans[0].Resource.Attributes {
			who[a.Key] = a.Value.GetStringValue()
		}
		span := m.ResourceSpans[0].ScopeSpans[0].Spans[0]
		if who["service.name"] != "logs" || who["service.instance.id"] != "7" || span.Name != "produce" || span.Attributes[0].Value.GetStringValue() != "a?" {
			t.Errorf("%v", m)
		}
	}
}
