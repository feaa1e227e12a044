package proxy

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/kafka"
	"tidewater/broker/loopback"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/consumer"
	"tidewater/proxy/internal/limits"
	"tidewater/schema"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

// closeGrace is how long requests go on after Close. Once the Kafka API is closed they would only
// try again, and delay the stop of the broker.
const closeGrace = time.Second

// Config is what the proxy needs of its broker.
type Config struct {
	Settings
	Node  int32
	Kafka *kafka.Server
	// Network is nil in a cluster of one. Others returns the other brokers.
	Network  rpc.Network
	Others   func() []int32
	Registry format.Registry
	Schemas  *serde.Cache
	// TrySchema, Authorizer and Audit may be nil.
	TrySchema  schema.TryFunc
	Authorizer *auth.Authorizer
	Audit      *auditlog.Log
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
}

// Proxy is the proxy of one broker. A broker without proxy-addr has one, too: it can own consumer
// instances. Open makes the zero value usable. It is safe for concurrent use after that.
type Proxy struct {
	brokers   *client.Brokers
	schemas   *format.Schemas
	memory    *limits.Memory
	consumers *consumer.Service
	audit     *auditlog.Log
	// closing ends with Close, and closed closeGrace later.
	closing, closed context.Context
	close, abort    context.CancelFunc

	produced, refused, consumed atomic.Int64 // records
	mu                          sync.Mutex
	answered                    map[outcome]int64
}

type outcome struct {
	operation string
	status    int
}

// Open connects the proxy with its broker. The caller calls Close.
func (p *Proxy) Open(cfg Config) {
	relay := loopback.New(cfg.Node, cfg.Kafka, cfg.Network)
	p.brokers = client.New(cfg.Node, func(ctx context.Context, who auth.Client, node int32, req kmsg.Request) (kmsg.Response, error) {
		return relay.Send(ctx, who, kafka.ProxyClientID, node, req)
	})
	const smallUserShare = 32
	stateBytes := cfg.Memory.Size(memory.ProxyConsumers)
	state := fair.New(fair.Config{Max: stateBytes, Exhausted: cfg.Memory.Exhausted, ExhaustedMax: stateBytes / smallUserShare})
	cfg.Memory.Track(memory.ProxyConsumers, state.Used)
	p.schemas, p.memory = format.NewSchemas(cfg.Registry, cfg.Schemas, cfg.TrySchema, cfg.Authorizer, cfg.Audit, cfg.Memory), limits.NewMemory(cfg.Memory)
	p.consumers = consumer.New(consumer.Config{
		Node: cfg.Node, Network: cfg.Network, Others: cfg.Others, Brokers: p.brokers, Schemas: p.schemas, Memory: p.memory,
		State: state, PerUser: cfg.ProxyConsumersMax, Idle: cfg.ProxyConsumerIdle,
	})
	p.audit, p.answered = cfg.Audit, map[outcome]int64{}
	p.closing, p.close = context.WithCancel(context.Background())
	p.closed, p.abort = context.WithCancel(context.Background())
}

// Handle lets other brokers reach this one's consumer instances.
func (p *Proxy) Handle(n *peer.Network) { n.HandleGuarded(rpc.Consumer.Answer(p.consumers.Answer)) }

// Run does the housekeeping until ctx ends.
func (p *Proxy) Run(ctx context.Context) error {
	return loop.Every(ctx, time.Minute, func() { p.brokers.Sweep(time.Now()) })
}

// Close ends consumer instances, polls and streams, and refuses further requests. Call it while the
// Kafka API still answers. It does nothing if the proxy is not open.
func (p *Proxy) Close() {
	if p.close != nil {
		p.close()
		time.AfterFunc(closeGrace, p.abort)
		p.consumers.Close()
	}
}

func (p *Proxy) count(operation string, status int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answered[outcome{operation, status}]++
}

// Metrics returns the proxy's metrics.
func (p *Proxy) Metrics() metrics.Collector {
	return metrics.Collector{
		metrics.CountersBy("proxy_requests_total", "Requests that the HTTP proxy has answered, by their operation in its OpenAPI document.",
			[]string{"operation", "status"}, func() (samples []metrics.Sample) {
				p.mu.Lock()
				defer p.mu.Unlock()
				for o, n := range p.answered {
					samples = append(samples, metrics.Of(float64(n), o.operation, strconv.Itoa(o.status)))
				}
				return samples
			}),
		metrics.Counters("proxy_records_total", "Records in requests and answers of the HTTP proxy: produced, failed or consumed.", "result",
			func() []metrics.Sample {
				return []metrics.Sample{metrics.Of(float64(p.produced.Load()), "produced"), metrics.Of(float64(p.refused.Load()), "failed"),
					metrics.Of(float64(p.consumed.Load()), "consumed")}
			}),
		metrics.Gauge("proxy_consumers", "Consumer instances of the HTTP proxy that this broker owns.",
			func() float64 { return float64(p.consumers.Instances()) }),
		metrics.Gauge("proxy_memory_bytes", "Memory that requests and answers of the HTTP proxy have reserved.",
			func() float64 { return float64(p.memory.Used()) }),
	}
}
