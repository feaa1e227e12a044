package server

import (
	"context"

	"tidewater/console"
	"tidewater/proxy"
)

// proxyComponent is the HTTP proxy. It is a client of the Kafka API, so it opens after that.
func (b *Broker) proxyComponent() Component {
	return Component{
		Name: "proxy", Calls: b.proxy.Handle, Metrics: b.proxy.Metrics, Loops: func() []Loop { return []Loop{{"proxy", b.proxy.Run}} },
		Open: func(context.Context) error {
			b.proxy.Open(proxy.Config{Settings: b.cfg.ProxySettings, Node: b.cfg.NodeID, Kafka: b.kafka, Network: b.member.Calls(),
				Others: b.member.Others, Registry: b.schemas.Do, Schemas: b.schemas.Cache, TrySchema: b.schemas.Try,
				Authorizer: b.authenticator.Authorizer(), Audit: b.audit, Memory: b.memory})
			handler := b.proxy.Handler(proxy.ListenerConfig{Security: b.httpSecurity, Hosts: b.cfg.httpHosts(), Lines: b.lines})
			return b.serveClients("proxy", b.cfg.ProxyAddr, b.cfg.ProxyIfFree, handler)
		},
		Console: func(c *console.Cluster) {
			if addr := b.ProxyAddr(); addr != "" {
				c.Proxy = b.cfg.HTTPScheme() + "://" + addr
			}
		},
	}
}
