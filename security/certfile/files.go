// Package certfile reads certificates and keys from PEM files, and follows the files: a renewed
// certificate is used without a restart. The TLS addresses of a broker and the warnings about
// certificates that end soon use it.
//
// There are no goroutines. Files are safe for concurrent use.
package certfile

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"
)

// Config names the files.
type Config struct {
	Cert, Key string
	CA        string // has the authorities that sign clients' certificates; empty requests no client certificate
	Options   string // that name the files, for errors
	Log       *slog.Logger
}

// Files are a certificate with its key, and the authorities that sign the other side's. They are
// checked for changes when a client connects, at most once a second. If the changed files cannot be
// used, the old certificate stays in use.
type Files struct {
	Config

	mu      sync.Mutex
	checked time.Time
	stamp   string // of the files that current was read from, or that failed
	current *tls.Config
	failed  error // why the newest files are not in use; nil if they are
}

// checkEvery is the time between two checks for changes, at least.
const checkEvery = time.Second

// Open reads the files.
func Open(cfg Config) (*Files, error) {
	f := &Files{Config: cfg}
	f.stamp = f.stamped()
	var err error
	if f.current, err = f.read(); err != nil {
		return nil, err
	}
	return f, nil
}

// Server returns the configuration of a listener, which always uses the newest certificate.
func (f *Files) Server() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return f.Newest(), nil }}
}

// Newest returns the certificate in use, after it has checked the files for changes.
func (f *Files) Newest() *tls.Config {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.checked) < checkEvery {
		return f.current
	}
	f.checked = time.Now()
	stamp := f.stamped()
	if stamp == f.stamp {
		return f.current
	}
	f.stamp = stamp
	next, err := f.read()
	if f.failed = err; err != nil {
		f.Log.Error("cannot load the changed certificate; keeping the old one", "keys", f.Options, "error", err)
		return f.current
	}
	f.Log.Info("loaded the changed certificate", "keys", f.Options, "file", f.Cert)
	f.current = next
	return next
}

// Fault is why the newest files are not in use, nil if they are.
func (f *Files) Fault() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failed
}

// stamped tells one state of the files from another.
func (f *Files) stamped() string {
	stamp := ""
	for _, path := range []string{f.Cert, f.Key, f.CA} {
		if path == "" {
			continue
		}
		if info, err := os.Stat(path); err == nil {
			stamp += fmt.Sprintf("%d %d;", info.ModTime().UnixNano(), info.Size())
		}
	}
	return stamp
}

func (f *Files) read() (*tls.Config, error) {
	cert, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Options, err)
	}
	out := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{cert}}
	if f.CA == "" {
		return out, nil
	}
	trusted, err := ReadPool(f.CA)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Options, err)
	}
	out.ClientCAs, out.ClientAuth = trusted, tls.RequireAndVerifyClientCert
	return out, nil
}

// End is when others stop to accept the certificate in use: its own end, or that of a certificate
// that signed it.
func (f *Files) End() time.Time {
	current := f.Newest()
	cert := current.Certificates[0]
	end := cert.Leaf.NotAfter
	signers := x509.NewCertPool()
	for _, der := range cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			end = earlier(end, c.NotAfter)
			signers.AddCert(c)
		}
	}
	if current.ClientCAs == nil {
		return end
	}
	// Between brokers the authority is known, too. While it is replaced, the one that lasts longest
	// counts.
	chains, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: current.ClientCAs, Intermediates: signers, CurrentTime: cert.Leaf.NotBefore.Add(time.Second),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		return end // another authority signed it, which the connections report
	}
	var last time.Time
	for _, chain := range chains {
		first := end
		for _, c := range chain {
			first = earlier(first, c.NotAfter)
		}
		if first.After(last) {
			last = first
		}
	}
	return last
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// ReadPool reads the certificates of authorities from a PEM file, which must have at least one.
func ReadPool(path string) (*x509.CertPool, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s contains no PEM certificate", path)
	}
	return pool, nil
}
