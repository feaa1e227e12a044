package main

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"

	"tidewater/internal/devenv/s3"
)

// farRelay stands before the store, adds the delays and errors of `tidewater s3 --far`, and counts
// what passes. It runs in this process, so it also works with an earlier binary.
type farRelay struct {
	listener net.Listener
	server   http.Server
	done     sync.WaitGroup
	// requests counts all requests, and bytes their bodies in both directions.
	requests, bytes atomic.Int64
	// nanodollars is the price of the requests, without those of read replicas.
	nanodollars atomic.Int64
	// down makes the relay drop each connection.
	down atomic.Bool
	// stored, if set, gets the path of each object that the store has accepted.
	stored atomic.Pointer[func(path string)]
}

func startFarRelay(target string) (*farRelay, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start relay: %w", err)
	}
	r := &farRelay{listener: l}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: target})
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 512, DisableCompression: true}
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	proxy.ModifyResponse = r.answered
	far := s3.Far(proxy)
	r.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if r.down.Load() {
			panic(http.ErrAbortHandler)
		}
		r.count(req)
		far.ServeHTTP(w, req)
	})
	r.done.Go(func() { _ = r.server.Serve(l) }) // it ends with close
	return r, nil
}

func (r *farRelay) addr() string { return r.listener.Addr().String() }

func (r *farRelay) count(req *http.Request) {
	r.requests.Add(1)
	r.bytes.Add(max(req.ContentLength, 0))
	operation := strings.ToLower(req.Method)
	if req.URL.Query().Has("list-type") {
		operation = "list"
	}
	if !strings.Contains(req.Header.Get("Authorization"), s3.ReadOnlyKey) {
		r.nanodollars.Add(int64(requestPrices[operation] * 1e9))
	}
}

func (r *farRelay) answered(resp *http.Response) error {
	switch stored := r.stored.Load(); {
	case resp.Request.Method == http.MethodGet:
		r.bytes.Add(max(resp.ContentLength, 0))
	case resp.Request.Method == http.MethodPut && resp.StatusCode == http.StatusOK && stored != nil:
		(*stored)(resp.Request.URL.Path)
	}
	return nil
}

func (r *farRelay) close() {
	_ = r.server.Close() // the measurement is over
	r.done.Wait()
}
