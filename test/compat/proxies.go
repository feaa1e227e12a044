package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

// proxies makes Toxiproxy listen on the brokers' advertised addresses. The suite expects more
// brokers than are running, so the extra proxies lead to the first brokers again.
func proxies(ctx context.Context, address string, w *testbed) error {
	for i := range saramaNodes {
		one := map[string]any{"name": fmt.Sprintf("kafka%d", i+1), "listen": run.Loopback(saramaPort + i),
			"upstream": w.brokers[i%len(w.brokers)], "enabled": true}
		if err := post(ctx, address+"/proxies", one); err != nil {
			return err
		}
	}
	return nil
}

// post sends JSON, and retries until the server listens.
func post(ctx context.Context, url string, body any) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	for {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(text))
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err == nil {
			said, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			if resp.StatusCode != http.StatusCreated {
				return fmt.Errorf("%s: %s", resp.Status, said)
			}
			return nil
		}
		if loop.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}
