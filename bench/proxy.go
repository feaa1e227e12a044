package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

const (
	proxyClients, recordsPerRequest = 4, 100
	// proxySeconds limits the produce requests, whose records all stay on the disk.
	proxySeconds = 10
	// proxiedPerCPUSecond is the promise for produce requests over HTTP.
	proxiedPerCPUSecond = 100_000
)

// httpProxy measures what records over HTTP cost the broker. The CPU time is that of the whole
// broker; for produce requests, until the records are in segments.
func httpProxy(ctx context.Context, w *testbed) error {
	var addr string
	if err := run.FreeAddrs(&addr); err != nil {
		return err
	}
	broker, err := w.processes.StartBroker(ctx, "broker", w.withoutBucket("node").With("--proxy-addr", addr))
	if err != nil {
		return err
	}
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	if err := launch.CreateTopic(ctx, k, "orders", 1); err != nil {
		return err
	}
	p := &proxyClient{"http://" + addr, &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: proxyClients}}}
	report := func(what string, records float64, u cpuUsage) error {
		r := newResult("proxy", "%s, %.0f JSON values of %d bytes", what, records, orderBytes)
		r.add("", "records per CPU-s", records/u.cpu[0]).add("broker", "CPU-s", u.cpu[0])
		return w.b.results.add(u.addOther(r))
	}

	m := startMeter(broker)
	acked, err := p.produce(ctx, time.Duration(min(w.b.seconds, proxySeconds))*time.Second)
	if err == nil {
		_, err = w.waitSegments(ctx)
	}
	if err != nil {
		return err
	}
	produced := m.stop()
	if err := report("produce, 100 in a request", acked, produced); err != nil {
		return err
	}
	m = startMeter(broker)
	if err := p.consume(ctx, int(acked)); err != nil {
		return err
	}
	if err := report("consume with cursors", acked, m.stop()); err != nil {
		return err
	}
	if acked/produced.cpu[0] < proxiedPerCPUSecond {
		return fmt.Errorf("produce: %.0f records per CPU-second, want %d", acked/produced.cpu[0], proxiedPerCPUSecond)
	}
	return nil
}

type proxyClient struct {
	url    string
	client *http.Client
}

// do returns the body and the cursor of a successful answer.
func (p *proxyClient) do(ctx context.Context, method, path, cursor string, body []byte) (answer []byte, next string, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, p.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	req.Header.Set("Content-Type", "application/vnd.kafka.json.v2+json")
	req.Header.Set("Tidewater-Cursor", cursor)
	resp, err := p.client.Do(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	if answer, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s", method, path, answer)
	}
	return answer, resp.Header.Get("Tidewater-Cursor"), err
}

// produce returns how many records were acked.
func (p *proxyClient) produce(ctx context.Context, limit time.Duration) (float64, error) {
	body := fmt.Appendf(nil, `{"records":[{"value":%s}]}`, bytes.Join(orders()[:recordsPerRequest], []byte(`},{"value":`)))
	var acked counter
	var clients sync.WaitGroup
	for range proxyClients {
		clients.Go(func() {
			var err error
			for end := time.Now().Add(limit); err == nil && time.Now().Before(end); {
				var answer []byte
				answer, _, err = p.do(ctx, http.MethodPost, "/topics/orders", "", body)
				if err == nil && bytes.Count(answer, []byte(`"error_code":null`)) != recordsPerRequest {
					err = fmt.Errorf("records have failed: %.500s", answer)
				}
				acked.add(err, recordsPerRequest)
			}
		})
	}
	clients.Wait()
	return acked.get()
}

// consume reads so many records with one instance.
func (p *proxyClient) consume(ctx context.Context, records int) error {
	const instance = "/consumers/bench/instances/one"
	_, cursor, err := p.do(ctx, http.MethodPost, "/consumers/bench", "", []byte(`{"name":"one","format":"json","auto.offset.reset":"earliest"}`))
	if err == nil {
		_, _, err = p.do(ctx, http.MethodPost, instance+"/subscription", "", []byte(`{"topics":["orders"]}`))
	}
	for err == nil && records > 0 {
		var answer []byte
		answer, cursor, err = p.do(ctx, http.MethodGet, instance+"/records?timeout=30000", cursor, nil)
		n := bytes.Count(answer, []byte(`{"topic":"orders"`))
		if records -= n; err == nil && n == 0 {
			err = fmt.Errorf("%d records are missing", records)
		}
	}
	return err
}
