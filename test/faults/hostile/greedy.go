package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"time"

	"tidewater/internal/loop"
)

const (
	// theirNamespace has a table with large metadata, which the attacker may read.
	theirNamespace = "m"
	largeTable     = "large"
	largeBytes     = 12 << 20
)

// machine returns a dialer with one of 100 source addresses, to simulate an attacker with many
// machines.
func machine(r *rand.Rand) *net.Dialer {
	return &net.Dialer{Timeout: time.Second, LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(2+r.IntN(100)))}}
}

// handshakes completes one TLS handshake and closes the connection. Its worker calls it in a loop.
func (a *attack) handshakes(ctx context.Context, r *rand.Rand) {
	address := []string{a.KafkaTLS, a.KafkaTLS, a.RPC}[r.IntN(3)]
	d := tls.Dialer{NetDialer: machine(r), Config: &tls.Config{InsecureSkipVerify: true}}
	nc, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return // the broker may close any connection
	}
	nc.Close()
	a.shaken.Add(1)
}

// hold opens many connections to an HTTP server, sends one request on each, and keeps them open.
// Most requests carry a password. Four concurrent calls exceed the server's connection limit.
func (a *attack) hold(ctx context.Context, r *rand.Rand, address string) {
	var held []net.Conn
	for range 300 {
		nc, err := machine(r).DialContext(ctx, "tcp", address)
		if err != nil {
			continue
		}
		held = append(held, nc)
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/v1/config", nil)
		if err != nil {
			break
		}
		if r.IntN(5) > 0 {
			req.SetBasicAuth(attacker, password(attacker))
		}
		_ = nc.SetWriteDeadline(time.Now().Add(time.Second))
		_ = req.Write(nc) // the broker may have closed it
	}
	a.held.Add(int64(len(held)))
	_ = loop.Sleep(ctx, 5*time.Second)
	for _, nc := range held {
		nc.Close()
	}
}

// loadLarge loads a table with large metadata. Half of the calls wait for up to 9 s before they
// read the response body.
func (a *attack) loadLarge(ctx context.Context, r *rand.Rand) {
	nc, err := machine(r).DialContext(ctx, "tcp", a.Catalog)
	if err != nil {
		_ = loop.Sleep(ctx, 100*time.Millisecond)
		return
	}
	defer nc.Close()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+a.Catalog+"/v1/namespaces/"+theirNamespace+"/tables/"+largeTable, nil)
	if err != nil {
		return
	}
	req.SetBasicAuth(attacker, password(attacker))
	if req.Write(nc) != nil || nc.SetReadDeadline(time.Now().Add(30*time.Second)) != nil {
		return
	}
	resp, err := http.ReadResponse(bufio.NewReader(nc), req)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		a.loaded.Add(1)
	}
	if r.IntN(2) == 0 {
		_ = loop.Sleep(ctx, time.Duration(r.IntN(10))*time.Second)
	}
	_, _ = io.Copy(io.Discard, resp.Body) // the broker may have closed the connection
}

// createLarge creates the large table, as the administrator.
func (t *target) createLarge(ctx context.Context) error {
	post := func(path string, body any) error { return t.askCatalog(ctx, admin, http.MethodPost, path, body, nil) }
	if err := post("/v1/namespaces", map[string]any{"namespace": []string{theirNamespace}}); err != nil {
		return err
	}
	column := map[string]any{"id": 1, "name": "a", "type": "int", "required": false}
	return post("/v1/namespaces/"+theirNamespace+"/tables", map[string]any{
		"name": largeTable, "schema": map[string]any{"type": "struct", "fields": []any{column}},
		"properties": map[string]string{"user.x": strings.Repeat("x", largeBytes)},
	})
}
