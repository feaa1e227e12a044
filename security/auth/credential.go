package auth

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"errors"
	"fmt"
	"hash"
	"io"
)

// Mechanism is a SASL mechanism by its registered name.
type Mechanism string

// The supported mechanisms.
const (
	Plain       Mechanism = "PLAIN"
	ScramSHA256 Mechanism = "SCRAM-SHA-256"
	ScramSHA512 Mechanism = "SCRAM-SHA-512"
	// GSSAPI is Kerberos. Package kerberos has its Exchange.
	GSSAPI Mechanism = "GSSAPI"
)

func (m Mechanism) hash() func() hash.Hash {
	if m == ScramSHA512 {
		return sha512.New
	}
	return sha256.New
}

// Kafka's limits for the iterations of a credential. With fewer, passwords are too easy to guess.
// With more, a client that only guesses keeps the broker busy.
const (
	IterationsMin = 4096
	IterationsMax = 16384
	// IterationsDefault is for new passwords, and for the answers about users that do not exist.
	// Kafka's tools use the minimum, with which a login takes half as long.
	IterationsDefault = 8192
)

// Credential is what SCRAM stores for a user's password (RFC 5802). It is enough to check the
// password, but not to recover it.
type Credential struct {
	Mechanism  Mechanism `cbor:"1,keyasint,omitempty"` // ScramSHA256 or ScramSHA512
	Iterations int       `cbor:"2,keyasint,omitempty"`
	Salt       []byte    `cbor:"3,keyasint,omitempty"`
	StoredKey  []byte    `cbor:"4,keyasint,omitempty"`
	ServerKey  []byte    `cbor:"5,keyasint,omitempty"`
}

// ErrInvalidCredential: no password matches it.
var ErrInvalidCredential = errors.New("invalid credential")

// saltBytesMax limits a salt. Kafka's tools create 20 to 26 bytes.
const saltBytesMax = 256

// saltBytes is the length of new salts.
const saltBytes = 24

// NewCredential creates a credential from a password and a new random salt.
func NewCredential(m Mechanism, password string, iterations int, random io.Reader) (Credential, error) {
	salt := make([]byte, saltBytes)
	if _, err := io.ReadFull(random, salt); err != nil {
		return Credential{}, fmt.Errorf("draw salt: %w", err)
	}
	salted, err := pbkdf2.Key(m.hash(), password, salt, iterations, m.hash()().Size())
	if err != nil {
		return Credential{}, err
	}
	return SaltedCredential(m, salt, salted, iterations), nil
}

// SaltedCredential creates a credential from a password that the client has salted, so that the
// password itself is not sent.
func SaltedCredential(m Mechanism, salt, salted []byte, iterations int) Credential {
	stored := m.hash()()
	stored.Write(m.sign(salted, "Client Key"))
	return Credential{Mechanism: m, Iterations: iterations, Salt: salt, StoredKey: stored.Sum(nil), ServerKey: m.sign(salted, "Server Key")}
}

func (m Mechanism) sign(key []byte, text string) []byte {
	mac := hmac.New(m.hash(), key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

// Validate returns why a credential is invalid.
func (c *Credential) Validate() error {
	size := c.Mechanism.hash()().Size()
	switch {
	case c.Mechanism != ScramSHA256 && c.Mechanism != ScramSHA512:
		return fmt.Errorf("%w: mechanism %q", ErrInvalidCredential, c.Mechanism)
	case c.Iterations < IterationsMin || c.Iterations > IterationsMax:
		return fmt.Errorf("%w: %d iterations, want %d to %d", ErrInvalidCredential, c.Iterations, IterationsMin, IterationsMax)
	case len(c.Salt) == 0 || len(c.Salt) > saltBytesMax:
		return fmt.Errorf("%w: a salt of %d bytes", ErrInvalidCredential, len(c.Salt))
	case len(c.StoredKey) != size || len(c.ServerKey) != size:
		return fmt.Errorf("%w: keys of %d and %d bytes, want %d", ErrInvalidCredential, len(c.StoredKey), len(c.ServerKey), size)
	}
	return nil
}

// Checks reports whether a password matches the credential. It takes a few milliseconds, on
// purpose.
func (c *Credential) Checks(password string) bool {
	salted, err := pbkdf2.Key(c.Mechanism.hash(), password, c.Salt, c.Iterations, c.Mechanism.hash()().Size())
	if err != nil {
		return false
	}
	own := SaltedCredential(c.Mechanism, c.Salt, salted, c.Iterations)
	return subtle.ConstantTimeCompare(own.StoredKey, c.StoredKey) == 1
}
