package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"tidewater/broker/peer"
	"tidewater/internal/loop"
)

// between calls random methods on the port between brokers, with a broker's certificate. That
// certificate authorizes any change, but malformed or hostile bytes must not crash the process.
func (a *attack) between(ctx context.Context, r *rand.Rand, dir string) {
	secure, err := brokerTLS(filepath.Join(dir, certificateDir))
	if err != nil {
		_ = loop.Sleep(ctx, time.Second)
		return
	}
	n, err := peer.Open(peer.Config{Node: 99, Boot: r.Uint64(), Addr: "127.0.0.1:0",
		Log: slog.New(slog.DiscardHandler), TLS: func() *peer.TLS { return secure }})
	if err != nil {
		_ = loop.Sleep(ctx, time.Second)
		return
	}
	defer n.Close()
	for range 50 {
		call, cancel := context.WithTimeout(ctx, time.Second)
		_, err := n.Ask(call, a.RPC, peer.Method(r.IntN(256)), hostileMessage(r))
		cancel()
		// An error code is an answer, too.
		if answer := (*peer.Error)(nil); err == nil || errors.As(err, &answer) {
			a.calls.Add(1)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

func brokerTLS(dir string) (*peer.TLS, error) {
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "127.0.0.1.pem"), filepath.Join(dir, "127.0.0.1.key"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)
	return &peer.TLS{
		Server: &tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13},
		Client: &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: pool, MinVersion: tls.VersionTLS13},
	}, nil
}

// hostileMessage returns bytes that start like a message between brokers: a version, then counts
// that claim far more data than follows.
func hostileMessage(r *rand.Rand) []byte {
	b := []byte{byte(1 + r.IntN(9))}
	for range r.IntN(8) {
		switch r.IntN(3) {
		case 0:
			b = binary.AppendUvarint(b, r.Uint64()>>r.IntN(64))
		case 1:
			b = append(b, byte(r.IntN(4)))
		default:
			b = append(b, randomBytes(r, r.IntN(40))...)
		}
	}
	return b
}
