package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
)

// attack is the state of the attacker process, which runs all kinds of attack concurrently.
type attack struct {
	addresses
	seed uint64
	apis []kmsg.ApiVersionsResponseApiKey
	// surfaces has the routes of each of the ports, by its name.
	surfaces map[string]*surface

	// sent and answered count Kafka requests, requests counts HTTP requests, and calls counts calls
	// to the port between brokers.
	sent, answered, requests, calls atomic.Int64
	// shaken counts TLS handshakes, loaded counts loads of the large table, and held counts the
	// connections held open to the HTTP servers.
	shaken, loaded, held atomic.Int64
	// written counts the attacks through tables of the attacker.
	written atomic.Int64
	// tickets and forgeries count the Kerberos logins that were accepted and refused. intruder
	// describes one that must not have been accepted.
	tickets, forgeries atomic.Int64
	intruder           atomic.Pointer[string]
	// proxied counts the requests that the HTTP proxy has accepted, and limited those that got 429.
	proxied, limited atomic.Int64
}

func runAttacker(ctx context.Context, dir string, o options) error {
	a := &attack{seed: o.seed, surfaces: map[string]*surface{}}
	text, err := os.ReadFile(filepath.Join(dir, addressFile))
	if err == nil {
		err = json.Unmarshal(text, &a.addresses)
	}
	if err == nil {
		a.apis, err = a.versions()
	}
	for _, p := range a.ports() {
		if err == nil {
			a.surfaces[p.name], err = readSurface(".", p.packages...)
		}
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, o.time)
	defer cancel()
	var all sync.WaitGroup
	worker := func(id uint64, one func(context.Context, *rand.Rand)) {
		all.Go(func() {
			for round := uint64(0); ctx.Err() == nil; round++ {
				one(ctx, rand.New(rand.NewPCG(o.seed, id<<32|round)))
			}
		})
	}
	for id := range uint64(8) {
		worker(id, a.kafka)
	}
	for id := range uint64(3) {
		worker(100+id, a.http)
	}
	for id := range uint64(8) {
		worker(900+id, a.kerberos)
	}
	worker(200, a.crowd)
	for id := range uint64(16) {
		address := []string{a.Admin, a.Registry, a.Catalog, a.Proxy}[id%4]
		worker(600+id, func(ctx context.Context, r *rand.Rand) { a.hold(ctx, r, address) })
	}
	for id := range uint64(20) {
		worker(400+id, a.handshakes)
		worker(500+id, a.loadLarge)
	}
	for id, one := range []func(context.Context, *rand.Rand){a.proxyRequest, a.proxyRecords, a.proxyConsumers, a.proxyStalls} {
		worker(700+uint64(id), one)
	}
	worker(300, func(ctx context.Context, r *rand.Rand) { a.between(ctx, r, dir) })
	err = a.writeTables(ctx)
	if all.Wait(); err != nil {
		return err
	}
	fmt.Printf("attacker: %d Kafka requests, %d answered; %d HTTP requests; %d calls between brokers; %d TLS handshakes; "+
		"%d loads of a large table; %d HTTP connections held; %d attacks through tables\n",
		a.sent.Load(), a.answered.Load(), a.requests.Load(), a.calls.Load(), a.shaken.Load(), a.loaded.Load(), a.held.Load(), a.written.Load())
	fmt.Printf("attacker: the HTTP proxy accepted %d requests, and answered %d with 429\n", a.proxied.Load(), a.limited.Load())
	if a.proxied.Load() == 0 || a.answered.Load() == 0 || a.requests.Load() == 0 || a.calls.Load() == 0 || a.shaken.Load() == 0 ||
		a.loaded.Load() == 0 || a.held.Load() == 0 || a.written.Load() == 0 {
		return errors.New("at least one kind of attack never reached the broker")
	}
	return a.reportKerberos()
}

// conn is a connection to the Kafka port that sends requests without validating them.
type conn struct {
	net.Conn
	in  *bufio.Reader
	seq int32
}

var formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("hostile"))

func dial(address string) (*conn, error) {
	nc, err := net.DialTimeout("tcp", address, 5*time.Second)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: nc, in: bufio.NewReader(nc)}, nc.SetDeadline(time.Now().Add(10 * time.Second))
}

func (c *conn) send(req kmsg.Request) error {
	c.seq++
	_, err := c.Write(formatter.AppendRequest(nil, req, c.seq))
	return err
}

// receive reads one response and returns its body.
func (c *conn) receive() ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(c.in, size[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(size[:])
	if n < 4 || n > 256<<20 {
		return nil, fmt.Errorf("response of %d bytes", n)
	}
	body := make([]byte, n)
	_, err := io.ReadFull(c.in, body)
	return body[4:], err
}

func (c *conn) login(user, password string) error {
	hello := kmsg.NewPtrSASLHandshakeRequest()
	hello.Version, hello.Mechanism = 1, "PLAIN"
	if err := c.send(hello); err != nil {
		return err
	}
	if _, err := c.receive(); err != nil {
		return err
	}
	auth := kmsg.NewPtrSASLAuthenticateRequest()
	auth.SASLAuthBytes = []byte("\x00" + user + "\x00" + password)
	if err := c.send(auth); err != nil {
		return err
	}
	body, err := c.receive()
	if err == nil && (len(body) < 2 || binary.BigEndian.Uint16(body) != 0) {
		err = errors.New("the login was refused")
	}
	return err
}

// versions returns the versions of each API that the broker supports.
func (a *addresses) versions() ([]kmsg.ApiVersionsResponseApiKey, error) {
	c, err := dial(a.Kafka)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.send(kmsg.NewPtrApiVersionsRequest()); err != nil {
		return nil, err
	}
	body, err := c.receive()
	if err != nil {
		return nil, err
	}
	resp := kmsg.NewPtrApiVersionsResponse()
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("read the versions of the APIs: %w", err)
	}
	return resp.ApiKeys, nil
}

// kafka opens one connection and sends some requests.
func (a *attack) kafka(ctx context.Context, r *rand.Rand) {
	c, err := dial(a.Kafka)
	if err != nil {
		time.Sleep(100 * time.Millisecond)
		return
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	switch r.IntN(10) {
	case 0: // never logs in
	case 1:
		_ = c.login(attacker, "wrong")
	default:
		if err := c.login(attacker, password(attacker)); err != nil {
			return
		}
	}
	reads := r.IntN(5) > 0 // else the responses pile up
	n := 1 + r.IntN(30)
	if reads {
		go func() {
			for range n {
				if _, err := c.receive(); err != nil {
					return
				}
				a.answered.Add(1)
			}
		}()
	}
	for range n {
		if err := c.send(a.request(r)); err != nil {
			return
		}
		a.sent.Add(1)
	}
	_ = loop.Sleep(ctx, time.Duration(r.IntN(2000))*time.Millisecond)
}

// crowd holds many connections open on six of the broker's ports. Most are silent, and some send
// garbage.
func (a *attack) crowd(ctx context.Context, r *rand.Rand) {
	var held []net.Conn
	for _, address := range []string{a.Kafka, a.RPC, a.Admin, a.Registry, a.Proxy, a.Catalog} {
		for range 100 + r.IntN(200) {
			nc, err := net.DialTimeout("tcp", address, time.Second)
			if err != nil || ctx.Err() != nil {
				break
			}
			held = append(held, nc)
			if r.IntN(3) == 0 {
				_ = nc.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
				_, _ = nc.Write(randomBytes(r, 1<<r.IntN(12)))
			}
		}
	}
	_ = loop.Sleep(ctx, 3*time.Second)
	for _, nc := range held {
		nc.Close()
	}
}
