package authority

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A certificate serves both ends of a connection under all of its names, until it ends; an
// authority that is opened again signs further ones.
func TestCertificatesAreTrusted(t *testing.T) {
	dir, now := filepath.Join(t.TempDir(), "new"), time.Now()
	for _, names := range [][]string{{"broker-1.example", "10.0.0.1", "::1"}, {"10.0.0.2"}, {"broker-1.example"}} {
		a, err := Open(dir, now)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := a.Issue(names, now, 24*time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		got, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(a.CertFile())
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(text)
		for _, name := range names {
			for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
				if _, err := got.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name,
					KeyUsages: []x509.ExtKeyUsage{use}, CurrentTime: now}); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		if _, err := got.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now.Add(25 * time.Hour)}); err == nil {
			t.Error("it never ends")
		}
		for _, secret := range []string{pair.Key, filepath.Join(dir, keyFile)} {
			if info, err := os.Stat(secret); err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("%s: %v, %v", secret, info.Mode(), err)
			}
		}
	}
}

// What cannot work is refused before a file is written, and nothing replaces an authority that is
// there.
func TestWrongNamesAndAuthorities(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	a, err := Open(dir, now)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", "../ca", "b:9092", "*.example", "a b", "-"} {
		if _, err := a.Issue([]string{name}, now, time.Hour); err == nil {
			t.Errorf("%q is a name", name)
		}
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 2 {
		t.Errorf("%v, %v", files, err)
	}
	if _, err := Open(dir, now.Add(validFor)); err == nil {
		t.Error("an expired authority signs")
	}
	if err := os.Remove(filepath.Join(dir, keyFile)); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir, now); err == nil {
		t.Error("an authority without a key is replaced")
	}
}
