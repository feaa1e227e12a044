package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Who reaches rpc-addr of a secured cluster reads no records and makes no administrator, neither
// without a certificate nor with one that the same authority signed for a Kafka client. With a
// broker's certificate, the same calls do both.
func TestOnlyBrokersMayCallBrokers(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	cfg := threeOf(t, func(string) Config { return s.secureConfig() })[0]
	cfg.Seeds = nil
	cfg.KafkaAddr = "127.0.0.1:0" // as its certificate says
	cfgs := []Config{cfg}
	s.between(cfgs)
	n := openNode(t, cfgs[0])
	_, admin := openClient(t, n.KafkaAddr(), s.as("admin", "first secret")...)
	topic, err := admin.CreateTopic(t.Context(), 1, 1, nil, "salaries")
	if err != nil {
		t.Fatal(err)
	}
	if err := produces(t, n.KafkaAddr(), "salaries", s.as("admin", "first secret")...); err != nil {
		t.Fatal(err)
	}
	read := rpc.ReadRequest{ID: record.PartitionID{Topic: record.TopicID(topic.ID)}, BytesMax: 1 << 20}
	c, err := auth.NewCredential(auth.ScramSHA512, "mine", 4096, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	user := cluster.EncodeCommand(nil, cluster.RequestID{}, &cluster.AlterCredentials{Set: []*cluster.UserCredential{{User: "mallory", Credential: c}}})
	attack := func(secure *peer.TLS) (got logio.ReadResult, err error) {
		cfg := peer.Config{Node: 99, Boot: 1, Addr: "127.0.0.1:0", Log: n.log}
		if secure != nil {
			cfg.TLS = func() *peer.TLS { return secure }
		}
		attacker, err := peer.Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer attacker.Close()
		got, err = rpc.Read.Ask(t.Context(), dialer{attacker, cfgs[0].RPCAddr}, 1, read)
		_, made := attacker.Ask(t.Context(), cfgs[0].RPCAddr, cluster.MethodPropose, user)
		return got, errors.Join(err, made)
	}
	with := func(cert tls.Certificate) *peer.TLS {
		return &peer.TLS{Server: &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert},
			Client: &tls.Config{RootCAs: s.pool, Certificates: []tls.Certificate{cert}}}
	}
	mallory := []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: s.pool}),
		kgo.SASL(scram.Auth{User: "mallory", Pass: "mine"}.AsSha512Mechanism()), kgo.RequestRetries(0)}
	logsIn := func() bool {
		client, _ := openClient(t, n.KafkaAddr(), mallory...)
		return client.Ping(t.Context()) == nil
	}
	for who, secure := range map[string]*peer.TLS{"without TLS": nil, "with a client's certificate": with(s.issue("reporting", leaf(7, "reporting")))} {
		if got, err := attack(secure); err == nil || got.Size() > 0 || logsIn() {
			t.Errorf("%s: %q, %v", who, got.Batches, err)
		}
	}
	until(t, "the refusal is logged with the option", func() error {
		if n.logged.count("rpc-names") == 0 {
			return errors.New("it is not")
		}
		return nil
	})
	broker, err := tls.LoadX509KeyPair(cfgs[0].RPCCert, cfgs[0].RPCKey)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := attack(with(broker)); err != nil || !strings.Contains(string(slices.Concat(got.Batches...)), "x") || !logsIn() {
		t.Errorf("with a broker's certificate: %q, %v", got.Batches, err)
	}
}

// dialer calls whoever listens at an address.
type dialer struct {
	*peer.Network
	addr string
}

func (d dialer) Call(ctx context.Context, _ int32, m peer.Method, request []byte) ([]byte, error) {
	return d.Ask(ctx, d.addr, m, request)
}

// A running cluster changes to TLS between brokers one broker at a time, under load, and loses
// nothing: first each broker gets a certificate and accepts both kinds of connections, then each
// accepts only TLS.
func TestClusterChangesToTLS(t *testing.T) {
	if testing.Short() {
		t.Skip("starts six brokers one after the other")
	}
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	ns := openNodes(t, cfgs)
	ns.topic(0, "t", 4, map[string]string{"min.insync.replicas": "2"})
	l := ns.load("t")
	l.more(t, 50)
	s := newSigner(t)
	secured := make([]Config, len(cfgs))
	copy(secured, cfgs)
	s.between(secured)
	restart := func(i int, change func(*Config)) {
		t.Helper()
		change(&ns.all[i].cfg)
		ns.again(i, nil)
		ns.ready(i)
		l.more(t, 50)
	}
	for i := range ns.all {
		restart(i, func(c *Config) {
			c.RPCCert, c.RPCKey, c.RPCCA, c.RPCAllowPlaintext = secured[i].RPCCert, secured[i].RPCKey, secured[i].RPCCA, true
		})
	}
	for i := range ns.all {
		restart(i, func(c *Config) { c.RPCAllowPlaintext = false })
	}
	until(t, "all connections use TLS", func() error {
		for i, n := range ns.all {
			if s := n.member.Network.Stats(); len(s.Plaintext) > 0 || s.Accepted < 6 {
				return fmt.Errorf("broker %d has %d connections, and some without TLS from %v", i+1, s.Accepted, s.Plaintext)
			}
		}
		return nil
	})
	l.end(t)
	ns.sameLog("t", 4, l)
}
