// Package otlp exports spans by OTLP over HTTP, configured by OpenTelemetry's standard variables.
// It is separate from package tracing, so that only the command is compiled with the exporter.
//
// The SDK queues spans and sends them from a goroutine of its own. If the receiver is slow or down,
// it drops spans and never makes a request wait.
package otlp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"tidewater/internal/observe/tracing"
)

const (
	// closeTimeout limits how long the end of the process waits for the last spans to be sent.
	closeTimeout = 3 * time.Second
	// reportEvery limits how often failed exports are reported.
	reportEvery = time.Minute
)

// Config describes the process.
type Config struct {
	Node  int32
	Build string
	// Failed gets the errors of exports, at most one a minute.
	Failed func(error)
}

// Open returns a Tracer if the environment asks for traces, and otherwise nil. stop sends the
// remaining spans. It is never nil, not even with an error.
func Open(cfg Config) (t *tracing.Tracer, stop func(), err error) {
	stop = func() {}
	if on, err := wanted(); !on {
		return nil, stop, err
	}
	ctx := context.Background()
	// The environment comes last, so that OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES win.
	who, err := resource.New(ctx, resource.WithAttributes(
		attribute.String("service.name", "tidewater"), attribute.String("service.version", cfg.Build),
		attribute.String("service.instance.id", strconv.Itoa(int(cfg.Node))),
	), resource.WithHost(), resource.WithFromEnv())
	if err != nil {
		return nil, stop, fmt.Errorf("%w; write OTEL_RESOURCE_ATTRIBUTES as key=value,key=value", err)
	}
	var reported atomic.Int64
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		if last, now := reported.Load(), time.Now(); now.Sub(time.Unix(last, 0)) >= reportEvery && reported.CompareAndSwap(last, now.Unix()) {
			cfg.Failed(err)
		}
	}))
	exporter, err := otlptracehttp.New(ctx)
	if err != nil {
		return nil, stop, fmt.Errorf("%w; check the OTEL_EXPORTER_OTLP variables", err)
	}
	// The provider does not become the global one: the clients of the clouds would add spans for all
	// their requests.
	provider := sdk.NewTracerProvider(sdk.WithResource(who), sdk.WithBatcher(exporter))
	return tracing.New(provider), func() {
		ctx, cancel := context.WithTimeout(ctx, closeTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			otel.Handle(err)
		}
	}, nil
}

// wanted reports whether the environment asks for traces that this package can send. The SDK's own
// default is to send to localhost, so an endpoint or an exporter has to be named.
func wanted() (bool, error) {
	exporter := strings.ToLower(os.Getenv("OTEL_TRACES_EXPORTER"))
	endpoint := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT"))
	protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL"), "http/protobuf")
	u, err := url.Parse(endpoint)
	switch {
	case strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true"), exporter == "none", exporter == "" && endpoint == "":
		return false, nil
	case exporter != "" && exporter != "otlp":
		return false, fmt.Errorf("OTEL_TRACES_EXPORTER is %q: set it to otlp or none", exporter)
	case protocol != "http/protobuf":
		return false, fmt.Errorf("OTLP protocol %q is not supported: "+
			"set OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/protobuf, and use the receiver's HTTP port, usually 4318", protocol)
	case endpoint != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == ""):
		// The value may contain a password, so the error does not repeat it.
		return false, errors.New("the OTLP endpoint is not a URL: set OTEL_EXPORTER_OTLP_ENDPOINT to one like http://collector:4318")
	}
	return true, nil
}
