package main

import (
	"log/slog"

	"tidewater/internal/observe/tracing/otlp"
	"tidewater/server"
)

// startTraces sets cfg.Tracer if the OTEL_ variables ask for traces, and returns what stops it.
// Wrong variables do not stop the broker, since platforms set them for all their programs.
func startTraces(cfg *server.Config, log *slog.Logger) (stop func()) {
	tracer, stop, err := otlp.Open(otlp.Config{Node: cfg.NodeID, Build: cfg.Build, Failed: func(err error) {
		log.Warn("failed to export traces; check the OTEL_ variables and the receiver", "error", err)
	}})
	if err != nil {
		log.Warn("traces are off", "error", err)
	}
	if cfg.Tracer = tracer; tracer != nil {
		log.Info("exporting traces by OTLP over HTTP")
	}
	return stop
}
