package source

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// ResponseBytesMax limits a response of the source. A Fetch can exceed its own limit by one batch.
const ResponseBytesMax = 64 << 20

// connectTimeout limits a connection attempt, and a request for a token or to the registry.
const connectTimeout = 10 * time.Second

// Config says how to reach a source. It contains no secret.
type Config struct {
	// Brokers are the bootstrap addresses, as HOST:PORT.
	Brokers []string
	// Registry is the URL of the source's schema registry, or empty.
	Registry string
	// KeysFile is the setting link-keys-file, and Keys the name of an entry in that file. Without
	// Keys, the client uses neither TLS nor a login.
	KeysFile, Keys string
	// Writes allows the requests that change the source. Only cutover and rollback set it.
	Writes bool
	// Admit, unless nil, gets the size of each large response before it is read, and can refuse it.
	// AdmitDecoded likewise gets the memory that responses take once they are decoded.
	Admit, AdmitDecoded Admit
}

// Client is a Kafka client of a source. It can send the requests that apis.go lists, and is safe
// for concurrent use. Do not use its producer or consumer.
//
// Request and RequestSharded find the right brokers, split batches for old ones, and retry.
// Broker(id).Request sends a request once, so use it for Fetch, Produce and WriteTxnMarkers. Fetch
// has a connection of its own to each broker. A Fetch must set both the name and the id of a topic,
// and its response has only one of them. All other requests use names.
//
// The client honours throttle times. A response is well-formed, but can lack what was requested,
// repeat it, or contain anything else.
type Client struct {
	*kgo.Client
	Admin   *kadm.Client
	largest *claim
}

// Close closes the connections, and releases the client's memory.
func (c *Client) Close() {
	c.Client.Close()
	c.largest.release(true)
}

// Open checks the keys, and returns a client that connects at its first request. Close it.
func Open(cfg Config) (*Client, error) {
	keys, err := cfg.entryFor(cfg.Brokers...)
	if err != nil {
		return nil, err
	}
	// Before version 4, Metadata creates the topics that it names, and Fetch has no read_committed.
	var oldest kversion.Versions
	oldest.SetMaxKeyVersion(kmsg.Metadata.Int16(), 4)
	oldest.SetMaxKeyVersion(kmsg.Fetch.Int16(), 4)
	c := connector{cfg: cfg, mechanism: keys.Mechanism, largest: &claim{admit: cfg.AdmitDecoded}}
	opts := []kgo.Opt{
		kgo.SeedBrokers(cfg.Brokers...), kgo.ClientID("tidewater-link"), kgo.Dialer(c.dial), kgo.DisableClientMetrics(),
		kgo.MinVersions(&oldest), kgo.MaxVersions(newestVersions(cfg.Writes)), kgo.BrokerMaxReadBytes(ResponseBytesMax),
		kgo.RequestRetries(3), kgo.MetadataMinAge(time.Second),
	}
	if keys.Mechanism != "" {
		opts = append(opts, kgo.SASL(c))
	}
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, fmt.Errorf("open a client of the source: %w", err)
	}
	return &Client{Client: client, Admin: kadm.NewClient(client), largest: c.largest}, nil
}

// Topics returns fresh metadata of the named topics, or of all if names is nil. It fails unless the
// answer is from the cluster with that id. Unlike Admin, it leaves a topic's error in that topic.
func (c *Client) Topics(ctx context.Context, cluster string, names []string) (map[string]*kmsg.MetadataResponseTopic, error) {
	req := kmsg.NewPtrMetadataRequest()
	if names != nil {
		req.Topics = make([]kmsg.MetadataRequestTopic, len(names))
	}
	for i := range names {
		req.Topics[i].Topic = &names[i]
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("reach the source: %w", err)
	}
	if id := *cmp.Or(resp.ClusterID, new(string)); id != cluster {
		return nil, fmt.Errorf("the source's addresses lead to cluster %.64q instead of %q: correct them with 'tidewater link alter --source'", id, cluster)
	}
	topics := map[string]*kmsg.MetadataResponseTopic{}
	for i, t := range resp.Topics {
		if t.Topic != nil {
			topics[*t.Topic] = &resp.Topics[i]
		}
	}
	return topics, nil
}

// connector opens the connections of a client, and logs them in.
type connector struct {
	cfg       Config
	mechanism string // of the entry when the client was opened
	largest   *claim
}

func (c connector) entryFor(addr string) (entry, error) {
	keys, err := c.cfg.entryFor(addr)
	if err == nil && keys.Mechanism != c.mechanism {
		err = keys.errorf("its mechanism has changed; give the entry a new name, and pass that to 'tidewater link alter --keys'")
	}
	return keys, err
}

func (c connector) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	keys, err := c.entryFor(addr)
	if err != nil {
		return nil, err
	}
	plain := &net.Dialer{Timeout: connectTimeout}
	dial := plain.DialContext
	if keys.usesTLS() {
		secure, err := keys.Certificates.load()
		if err != nil {
			return nil, keys.errorf("%v", err)
		}
		dial = (&tls.Dialer{NetDialer: plain, Config: secure}).DialContext
	}
	conn, err := dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &checkedConn{Conn: conn, admit: c.cfg.Admit, last: claim{admit: c.cfg.AdmitDecoded}, largest: c.largest}, nil
}
