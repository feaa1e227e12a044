package server

import (
	"slices"
	"strings"
	"testing"
)

// The status names each port that other machines can use without a login, of every broker, and no
// other.
func TestStatusNamesOpenPorts(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.KafkaAddr, cfg.RegistryAddr, cfg.CatalogAddr, cfg.AdminAddr = "0.0.0.0:0", "0.0.0.0:0", "0.0.0.0:0", "0.0.0.0:0"
	cfg.ProxyAddr = "0.0.0.0:0"
	cfg.KafkaListeners = []string{"inside=PLAINTEXT://0.0.0.0:0", "secured=SASL_PLAINTEXT://0.0.0.0:0", "local=PLAINTEXT://127.0.0.1:0"}
	n := openNode(t, cfg)
	open := func(n *node) (all []string) {
		for _, p := range n.adminCluster().Status(t.Context()).OpenPorts {
			if p.Broker != n.cfg.NodeID {
				t.Errorf("%+v is not of broker %d", p, n.cfg.NodeID)
			}
			all = append(all, p.Setting[:strings.LastIndexByte(p.Setting, ' ')])
		}
		return all
	}
	if got, want := open(n), []string{"kafka-addr", "registry-addr", "proxy-addr", "catalog-addr", "kafka-listeners inside"}; !slices.Equal(got, want) {
		t.Errorf("open ports are %v, want %v", got, want)
	}
	if got := n.adminCluster().Status(t.Context()).Problems; len(got) > 0 {
		t.Errorf("open ports are problems: %+v", got)
	}
}

// Which settings close a port.
func TestOpenPorts(t *testing.T) {
	for _, c := range []struct {
		change func(*Config)
		want   []string
	}{
		{func(*Config) {}, []string{"kafka-addr 0.0.0.0:9092", "rpc-addr 0.0.0.0:33145"}},
		{func(c *Config) { c.KafkaSecurity = "SSL" }, []string{"kafka-addr 0.0.0.0:9092", "rpc-addr 0.0.0.0:33145"}},
		{func(c *Config) { c.KafkaSecurity, c.KafkaCA = "SSL", "ca.pem" }, []string{"rpc-addr 0.0.0.0:33145"}},
		{func(c *Config) { c.KafkaSecurity, c.RPCCert = "SASL_SSL", "cert.pem" }, nil},
		{func(c *Config) { c.KafkaSecurity, c.RPCCert, c.RPCAllowPlaintext = "SASL_SSL", "cert.pem", true }, []string{"rpc-addr 0.0.0.0:33145"}},
		{func(c *Config) { c.KafkaAddr, c.RPCAddr = "localhost:9092", "127.0.0.5" }, nil},
		{func(c *Config) { c.KafkaAddr, c.RPCAddr = ":9092", "" }, []string{"kafka-addr :9092"}},
	} {
		b := &Broker{}
		b.cfg.KafkaAddr, b.cfg.RPCAddr, b.cfg.AdminAddr = "0.0.0.0:9092", "0.0.0.0", "0.0.0.0:9644"
		c.change(&b.cfg)
		if got := b.cfg.openPorts(b.directory.Addr); !slices.Equal(got, c.want) {
			t.Errorf("%v, want %v", got, c.want)
		}
	}
}
