package server

import (
	"crypto/tls"
	"net/http"
	"slices"

	"tidewater/broker/admin"
	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/internal/httpserver"
	"tidewater/internal/httpserver/webguard"
	"tidewater/internal/locate"
)

// KafkaAddr, AdminAddr, CatalogAddr, RegistryAddr and ProxyAddr return the addresses at which the
// broker listens, "" for none.
func (b *Broker) KafkaAddr() string    { return b.kafka.Addr().String() }
func (b *Broker) AdminAddr() string    { return b.directory.Addr("admin") }
func (b *Broker) CatalogAddr() string  { return b.directory.Addr("catalog") }
func (b *Broker) RegistryAddr() string { return b.directory.Addr("registry") }
func (b *Broker) ProxyAddr() string    { return b.directory.Addr("proxy") }

func (b *Broker) clusterIdentity() locate.Identity {
	id := b.controller.View().Identity()
	return locate.Identity{ID: cluster.FormatID(id.ClusterID), Incarnation: id.Incarnation, Rehearsal: b.identity.Rehearsal}
}

// serve starts the HTTP server of the setting NAME-addr, behind the checks of guard.
func (b *Broker) serve(name, addr string, secure *tls.Config, h http.Handler) error {
	return b.listen(name, addr, secure, b.guard(name, h))
}

// guard refuses the requests of web pages, and records changes in the audit log.
func (b *Broker) guard(name string, h http.Handler) http.Handler {
	return b.audit.Handler(auditlog.InterfaceOf(name), webguard.Sites(b.cfg.httpHosts(), "http-hosts", b.lines, webguard.Types(h)))
}

// listen starts an HTTP server without such checks, with a loop of its own.
func (b *Broker) listen(name, addr string, secure *tls.Config, h http.Handler) error {
	s, err := httpserver.Open(httpserver.Config{Name: name, Setting: name + "-addr", Addr: addr,
		TLS: secure, Handler: b.directory.Before(name, h), Log: b.log, Lines: b.lines, Handshakes: b.handshakes, Memory: b.memory,
		RequiresLogin: !b.cfg.OpenToAll(), KeepsSlowRequests: name == "proxy"}) // a consumer without a cursor loses the records of a closed poll
	if err != nil {
		return err
	}
	b.http = append(b.http, s)
	b.directory.Add(name, addr, s.Addr(), secure != nil)
	b.loops.Go(s.Run)
	return nil
}

// httpHosts are the names by which clients may reach this broker's HTTP servers on a loopback
// address: those that it is configured with, and the machine's.
func (c *Config) httpHosts() []string {
	rpcAddr, rpcAdvertised := c.RPCAddrs()
	addrs := []string{c.KafkaAddr, c.KafkaAdvertised, rpcAddr, rpcAdvertised, c.AdminAddr, c.RegistryAddr, c.ProxyAddr, c.CatalogAddr}
	listeners, _ := c.Listeners() // Validate reports the error
	for _, l := range listeners {
		addrs = append(addrs, l.Addr, l.Advertised)
	}
	return slices.Concat(c.HTTPHosts, webguard.OwnHosts(addrs, c.ConsoleURL))
}

// WatchCertificates reads the certificates that the broker shows to clients and other brokers.
func (c *Config) WatchCertificates() (admin.Certificates, error) {
	return admin.WatchCertificates([]admin.CertificateSetting{
		{Option: "kafka-cert", Keys: "kafka-cert, kafka-key", Who: "Kafka clients", Cert: c.KafkaCert, Key: c.KafkaKey},
		{Option: "admin-cert", Keys: "admin-cert, admin-key", Who: "tidewater commands, probes and scrapers", Cert: c.AdminCert, Key: c.AdminKey},
		{Option: "rpc-cert", Keys: "rpc-cert, rpc-key, rpc-ca", Who: "other brokers", Cert: c.RPCCert, Key: c.RPCKey, CA: c.RPCCA},
	})
}

// openPorts lists the settings of a broker's open ports. served is Directory.Addr.
func (c *Config) openPorts(served func(name string) string) []string {
	ports := admin.Ports{Clients: &c.ClientSettings, Registry: c.RegistryAddr, Proxy: c.ProxyAddr, Catalog: c.CatalogAddr, Served: served}
	if c.RPCCert == "" || c.RPCAllowPlaintext {
		ports.PlaintextRPC, _ = c.RPCAddrs()
	}
	return ports.Open(&c.AdminSettings, c.ConsoleAllowRemote)
}
