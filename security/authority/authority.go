// Package authority creates certificates for brokers, for operators who have no certificate
// authority.
//
// An authority is a folder with ca.pem, which brokers and clients trust, and ca.key, which signs.
// Issue adds a certificate and a key for one broker. Files are replaced as a whole, so that a
// running broker can read them at any time. If a crash leaves a new key with an old certificate,
// brokers keep the pair that they have; issue again.
package authority

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

const (
	certFile = "ca.pem"
	keyFile  = "ca.key"
	// validFor is how long a new authority is valid.
	validFor = 10 * 365 * 24 * time.Hour
	// clockSkew is how far a broker's clock may be behind this one.
	clockSkew = time.Hour
)

// Authority signs brokers' certificates.
type Authority struct {
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// Pair are the files of a broker's certificate.
type Pair struct {
	Cert, Key string // paths of PEM files
	NotAfter  time.Time
}

// Open reads the authority in a folder, or creates both.
func Open(dir string, now time.Time) (*Authority, error) {
	a := &Authority{dir: dir}
	cert, certErr := os.ReadFile(a.path(certFile))
	key, keyErr := os.ReadFile(a.path(keyFile))
	if errors.Is(certErr, fs.ErrNotExist) && errors.Is(keyErr, fs.ErrNotExist) {
		return a, a.create(now)
	}
	if err := errors.Join(certErr, keyErr); err != nil {
		return nil, fmt.Errorf("read the certificate authority: %w", err)
	}
	certBlock, _ := pem.Decode(cert)
	keyBlock, _ := pem.Decode(key)
	if certBlock == nil || keyBlock == nil {
		return nil, fmt.Errorf("read the certificate authority: %s or %s is not a PEM file", a.path(certFile), a.path(keyFile))
	}
	var err error
	if a.cert, err = x509.ParseCertificate(certBlock.Bytes); err == nil {
		var key any
		key, err = x509.ParsePKCS8PrivateKey(keyBlock.Bytes)
		a.key, _ = key.(*ecdsa.PrivateKey)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the certificate authority: %w (want files that this program created)", err)
	case a.key == nil || !a.key.PublicKey.Equal(a.cert.PublicKey):
		return nil, fmt.Errorf("read the certificate authority: %s does not belong to %s", a.path(keyFile), a.path(certFile))
	case !a.cert.NotAfter.After(now):
		return nil, fmt.Errorf("the certificate authority %s expired on %s; create another one in a new folder",
			a.path(certFile), a.cert.NotAfter.Format(time.DateOnly))
	}
	return a, nil
}

// CertFile is the file that brokers and clients trust.
func (a *Authority) CertFile() string { return a.path(certFile) }

// KeyFile is the file with the key that signs.
func (a *Authority) KeyFile() string { return a.path(keyFile) }

func (a *Authority) path(name string) string { return filepath.Join(a.dir, name) }

func (a *Authority) create(now time.Time) error {
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return fmt.Errorf("create the certificate authority: %w", err)
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "Tidewater certificate authority " + now.Format(time.DateOnly)},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(validFor),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return fmt.Errorf("create the certificate authority: %w", err)
	}
	a.cert, a.key = template, key // it signs itself
	a.cert, err = a.sign(template, key, certFile, keyFile)
	return err
}

// hostName is what a certificate can be for, apart from IP addresses.
var hostName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?(\.[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?)*$`)

// CheckName reports whether a certificate can be issued for a name.
func CheckName(name string) error {
	if net.ParseIP(name) == nil && (!hostName.MatchString(name) || len(name) > 253) {
		return fmt.Errorf("%q: want a host name or an IP address, without a port", name)
	}
	return nil
}

// Issue creates a certificate for a broker with these names, which serves both ends of a
// connection, and names its files after the first one. It ends after valid, or with the authority.
// An earlier certificate is replaced.
func (a *Authority) Issue(names []string, now time.Time, valid time.Duration) (Pair, error) {
	if len(names) == 0 {
		return Pair{}, errors.New("issue a certificate: no name")
	}
	if strings.EqualFold(names[0]+".key", keyFile) {
		return Pair{}, fmt.Errorf("issue a certificate for %s: its files would replace the authority's: use the host's full name", names[0])
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: names[0][:min(len(names[0]), 64)]}, NotBefore: now.Add(-clockSkew), NotAfter: now.Add(valid),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}
	if a.cert.NotAfter.Before(template.NotAfter) {
		template.NotAfter = a.cert.NotAfter
	}
	for _, name := range names {
		if err := CheckName(name); err != nil {
			return Pair{}, fmt.Errorf("issue a certificate: %w", err)
		}
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, fmt.Errorf("issue a certificate: %w", err)
	}
	if _, err := a.sign(template, key, names[0]+".pem", names[0]+".key"); err != nil {
		return Pair{}, err
	}
	return Pair{Cert: a.path(names[0] + ".pem"), Key: a.path(names[0] + ".key"), NotAfter: template.NotAfter}, nil
}

// sign signs a certificate for a key, and writes both.
func (a *Authority) sign(template *x509.Certificate, key *ecdsa.PrivateKey, certName, keyName string) (*x509.Certificate, error) {
	var err error
	if template.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
		return nil, fmt.Errorf("sign a certificate: %w", err)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign a certificate: %w", err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key) // Java reads no other form
	if err != nil {
		return nil, fmt.Errorf("sign a certificate: %w", err)
	}
	if err := a.write(keyName, 0o600, "PRIVATE KEY", secret); err != nil {
		return nil, err
	}
	if err := a.write(certName, 0o644, "CERTIFICATE", der); err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// write replaces a PEM file as a whole.
func (a *Authority) write(name string, mode os.FileMode, kind string, der []byte) error {
	next := a.path(name + ".new")
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err // it might have another mode
	}
	f, err := os.OpenFile(next, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	if err := errors.Join(pem.Encode(f, &pem.Block{Type: kind, Bytes: der}), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(next, a.path(name))
}
