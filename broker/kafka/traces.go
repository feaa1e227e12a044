package kafka

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.opentelemetry.io/otel/attribute"

	"tidewater/internal/logio"
	"tidewater/internal/observe/tracing"
	"tidewater/internal/record"
)

// spanTopicsMax bounds the topics that a span names.
const spanTopicsMax = 8

// spanAttributes are the attributes of a Produce or a Fetch.
type spanAttributes struct {
	topics                     []string
	partitions, bytes, records int
	err                        error // of the first partition that failed
}

func (f *spanAttributes) add(topic string, bytes, records int, err error) {
	f.partitions, f.bytes, f.records = f.partitions+1, f.bytes+bytes, f.records+records
	if topic != "" && len(f.topics) < spanTopicsMax && !slices.Contains(f.topics, topic) {
		f.topics = append(f.topics, topic)
	}
	if f.err == nil {
		f.err = err
	}
}

// attributes uses the names of OpenTelemetry's conventions for messaging, where there are any.
func (f *spanAttributes) attributes(r *request) ([]attribute.KeyValue, error) {
	all := []attribute.KeyValue{
		attribute.String("messaging.system", "kafka"), tracing.Text("messaging.client.id", r.clientID),
		tracing.Text("client.address", strings.TrimPrefix(r.clientHost, "/")),
		attribute.Int("messaging.batch.message_count", f.records), attribute.Int("tidewater.bytes", f.bytes),
		attribute.Int("tidewater.partitions", f.partitions),
	}
	if len(f.topics) == 1 {
		return append(all, attribute.String("messaging.destination.name", f.topics[0])), f.err
	}
	return append(all, attribute.StringSlice("tidewater.topics", f.topics)), f.err
}

// traceProduce records a Produce whose wait has ended, so that the logs do not change it any more.
func (s *Server) traceProduce(x *exchange) {
	s.cfg.Tracer.Request("produce", x.came, func() ([]attribute.KeyValue, error) {
		var facts spanAttributes
		for i := range x.produce.parts {
			p := &x.produce.parts[i]
			facts.add(p.topic, int(p.bytes), int(p.count), p.err)
		}
		return facts.attributes(&x.request)
	})
}

// traceFetch records a Fetch, unless it found no records and no error: idle consumers poll.
func (s *Server) traceFetch(x *exchange, f *fetch, err error) {
	if f.size == 0 && !f.failed && err == nil {
		return
	}
	s.cfg.Tracer.Request("fetch", x.came, func() ([]attribute.KeyValue, error) {
		facts, view, cold := spanAttributes{err: err}, s.cfg.View(), int64(0)
		for i := range f.parts {
			if p := &f.parts[i]; p.size > 0 || p.code != 0 {
				facts.add(nameOf(view, p.topic), p.size, countRecords(p.batches), kerr.ErrorForCode(p.code))
				cold += p.sources[logio.FromBucket]
			}
		}
		all, err := facts.attributes(&x.request)
		return append(all, attribute.Int64("tidewater.bytes_from_bucket", cold)), err
	})
}

// nameOf returns the name of a topic, or "" if it does not exist.
func nameOf(v View, id record.TopicID) string {
	if t := v.Topic(id); t != nil {
		return t.Name
	}
	return ""
}
