package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
)

const (
	// answerMax limits one round of the witness's requests. The fraction soonShare of all requests
	// must finish within answerSoon.
	answerMax  = 20 * time.Second
	answerSoon = time.Second
	soonShare  = 0.99
)

// canaryClient is a well-behaved client. It measures whether the attack affects other clients.
type canaryClient struct {
	target *target
	client *kgo.Client
	took   []time.Duration // latency of each request
}

func newCanaryClient(ctx context.Context, t *target) (*canaryClient, error) {
	client, err := t.client(bystand, kgo.DefaultProduceTopic(canaryTopic), kgo.ProducerLinger(0))
	if err != nil {
		return nil, err
	}
	w := &canaryClient{target: t, client: client}
	return w, w.ask(ctx)
}

func (w *canaryClient) close() { w.client.Close() }

// ask runs one round of requests. It produces a record, requests metadata, logs in on a new TLS
// connection, checks the broker's health, and uses the HTTP proxy.
func (w *canaryClient) ask(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerMax)
	defer cancel()
	begin := time.Now()
	if err := w.client.ProduceSync(ctx, kgo.StringRecord("still here")).FirstErr(); err != nil {
		return fmt.Errorf("produce: %w", err)
	}
	written := time.Now()
	if _, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, w.client); err != nil {
		return fmt.Errorf("request metadata: %w", err)
	}
	answered := time.Now()
	w.took = append(w.took, written.Sub(begin), answered.Sub(written))
	newcomer, err := w.target.client(bystand, kgo.SeedBrokers(w.target.KafkaTLS), kgo.DialTLSConfig(&tls.Config{InsecureSkipVerify: true}))
	if err != nil {
		return err
	}
	defer newcomer.Close()
	if err := newcomer.Ping(ctx); err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	known := time.Now()
	w.took = append(w.took, known.Sub(answered))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+w.target.Admin+"/health/ready", nil)
	if err != nil {
		return err
	}
	req.Close = true // each time on a new connection
	resp, err := prober.Do(req)
	if err != nil {
		return fmt.Errorf("check health: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("check health: %s", resp.Status)
	}
	w.took = append(w.took, time.Since(known))
	return w.askProxy(ctx)
}

// askProxy produces a record over HTTP and reads it. Both need memory of the proxy.
func (w *canaryClient) askProxy(ctx context.Context) error {
	begin, path := time.Now(), "/topics/"+canaryTopic+"/partitions/0"
	// The connection is new, so it has no login yet, and only its address tells it from the attacker's.
	ask := func(method, path, body string) ([]byte, error) {
		req, err := w.target.proxyRequestAs(ctx, bystand, method, path, "binary", body)
		if err != nil {
			return nil, err
		}
		req.Close = true
		resp, err := prober.Do(req)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		return io.ReadAll(resp.Body)
	}
	text, err := ask(http.MethodPost, path, `{"records":[{"value":"c3RpbGwgaGVyZQ=="}]}`+strings.Repeat(" ", 100_000))
	var produced struct{ Offsets []struct{ Offset *int64 } }
	if json.Unmarshal(text, &produced) != nil || len(produced.Offsets) != 1 || produced.Offsets[0].Offset == nil {
		return fmt.Errorf("produce over HTTP: %s, %v", text, err)
	}
	written := time.Now()
	text, err = ask(http.MethodGet, fmt.Sprint(path, "/records?timeout=10000&offset=", *produced.Offsets[0].Offset), "")
	if !strings.Contains(string(text), "c3RpbGwgaGVyZQ==") {
		return fmt.Errorf("read over HTTP: %s, %v", text, err)
	}
	w.took = append(w.took, written.Sub(begin), time.Since(written))
	return nil
}

// prober checks the broker's health from an address that the attacker does not use. A health check
// has no login, so the broker can tell it from the attacker's connections only by its address.
var prober = &http.Client{Transport: &http.Transport{DialContext: (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 200)}}).DialContext}}

// watch calls ask until ctx ends or a check fails. It returns the failures.
func (w *canaryClient) watch(ctx context.Context) (faults []error) {
	for ctx.Err() == nil && len(faults) == 0 {
		if err := w.ask(ctx); err != nil && ctx.Err() == nil {
			faults = append(faults, fmt.Errorf("a client that has nothing to do with the attack got no answer: %w", err))
		}
		_ = loop.Sleep(ctx, 50*time.Millisecond)
	}
	if slow := w.slow(); len(faults) == 0 && float64(slow) > (1-soonShare)*float64(len(w.took)) {
		faults = append(faults, fmt.Errorf("%d of %d requests of other clients took longer than %s", slow, len(w.took), answerSoon))
	}
	if len(w.took) == 0 {
		faults = append(faults, errors.New("nothing was measured"))
	}
	return faults
}

func (w *canaryClient) slow() (n int) {
	for _, d := range w.took {
		if d > answerSoon {
			n++
		}
	}
	return n
}

func (w *canaryClient) report() {
	if len(w.took) == 0 {
		return
	}
	slices.Sort(w.took)
	at := func(share float64) time.Duration {
		return w.took[int(share*float64(len(w.took)-1))].Round(100 * time.Microsecond)
	}
	fmt.Printf("other clients: %d requests, p50 %s, p99 %s, longest %s\n", len(w.took), at(0.5), at(0.99), at(1))
}
