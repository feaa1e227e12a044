package locate

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"sync"
)

const (
	// Tag is the tagged field of DescribeCluster with which a client requests a broker's addresses,
	// and in which it gets them. Kafka numbers its own tags from 0.
	Tag = 0x7477

	identityPath = "/health/identity"
)

// Service is an HTTP server of a broker. The flag --SERVICE has its address for a command, and the
// setting SERVICE-addr for a broker.
type Service string

// The services that commands use.
const (
	Admin    Service = "admin"
	Catalog  Service = "catalog"
	Registry Service = "registry"
)

// Identity tells clusters apart. The ID is not enough, because a restored or rehearsed copy has the
// ID of its source.
type Identity struct {
	ID          string `json:"cluster"`
	Incarnation uint64 `json:"incarnation"`
	Rehearsal   bool   `json:"rehearsal,omitempty"`
}

// String returns a text such as "cluster s7-fvRx5Q3-Br8KBjsVQjA, incarnation 1".
func (i Identity) String() string {
	text := fmt.Sprintf("cluster %s, incarnation %d", i.ID, i.Incarnation)
	if i.Rehearsal {
		return "a rehearsal of " + text
	}
	return text
}

// listing is the value of Tag. Commands of other builds read it: add fields, and change none.
type listing struct {
	Identity
	Listeners map[Service]listener `json:"listeners"`
}

type listener struct {
	Host string `json:"host"` // as in the broker's settings
	Port string `json:"port"`
	TLS  bool   `json:"tls"`

	bound string
}

// portIdentity is the answer at identityPath.
type portIdentity struct {
	Identity
	Service Service `json:"service"`
	Node    int32   `json:"node"`
}

// Directory has the HTTP servers of a broker. The zero value is empty. It is safe for concurrent
// use.
type Directory struct {
	mu        sync.Mutex
	node      int32
	identity  func() Identity // nil while the broker starts
	listeners map[Service]listener
}

// Identify sets the broker and the cluster to which the servers belong.
func (d *Directory) Identify(node int32, identity func() Identity) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.node, d.identity = node, identity
}

// Add lists a server by the address in its setting, and the address that it has got.
func (d *Directory) Add(name, configured string, bound net.Addr, secure bool) {
	l := listener{TLS: secure, bound: bound.String()}
	l.Host, _, _ = net.SplitHostPort(configured) // the server listens, so both are valid
	_, l.Port, _ = net.SplitHostPort(l.bound)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.listeners == nil {
		d.listeners = map[Service]listener{}
	}
	d.listeners[Service(name)] = l
}

// Addr returns the address at which a server listens, and "" if it is off.
func (d *Directory) Addr(name string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.listeners[Service(name)].bound
}

func (d *Directory) self() portIdentity {
	d.mu.Lock()
	node, identity := d.node, d.identity
	d.mu.Unlock()
	if identity == nil {
		return portIdentity{}
	}
	return portIdentity{Identity: identity(), Node: node}
}

// Listing returns the value of Tag.
func (d *Directory) Listing() []byte {
	self := d.self()
	d.mu.Lock()
	defer d.mu.Unlock()
	text, _ := json.Marshal(listing{self.Identity, d.listeners}) // these types always encode
	return text
}

// Before answers GET /health/identity for a server, and passes other requests to next. That path
// needs no login, because a client uses it to decide whether to send one.
func (d *Directory) Before(name string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || r.URL.Path != identityPath || r.ContentLength != 0 {
			next.ServeHTTP(w, r)
			return
		}
		self := d.self()
		if self.Service = Service(name); self.ID == "" {
			http.Error(w, "the broker is starting", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(self) // it fails only if the client has gone
	})
}
