package auth

import (
	"bytes"
	"encoding/base64"
	"slices"
	"sync"
	"time"
)

// Delegation is a delegation token (KIP-48). A client with the token logs in as its owner, with
// SCRAM and the token's id as the user. It never changes.
type Delegation struct {
	ID string `cbor:"1,keyasint,omitempty"`
	// Secret is random. Its base64 form is the password.
	Secret []byte `cbor:"2,keyasint,omitempty"`
	// Requester created the token for the owner, which may be the same principal (KIP-373).
	Owner     Principal   `cbor:"3,keyasint,omitempty"`
	Requester Principal   `cbor:"4,keyasint,omitempty"`
	Renewers  []Principal `cbor:"5,keyasint,omitempty"`
	// Milliseconds since the Unix epoch. The token is valid until ExpiresMs, which can be extended up
	// to EndsMs.
	IssuedMs  int64 `cbor:"6,keyasint,omitempty"`
	ExpiresMs int64 `cbor:"7,keyasint,omitempty"`
	EndsMs    int64 `cbor:"8,keyasint,omitempty"`
	// ByPassword says that Requester had a password. The token is valid only while that user exists,
	// which the controller does not know for the users of a file.
	ByPassword bool `cbor:"9,keyasint,omitempty"`
	// SourcePassword is Login.SourcePassword of Requester. The token is valid only while that stays
	// the same, because a read replica may miss that its source has removed and added the user.
	SourcePassword []byte `cbor:"10,keyasint,omitempty"`

	credentials *[2]tokenCredential
}

// tokenCredential is the credential for SCRAM. It is computed at the first login, since that takes
// a few milliseconds, and a thousand clients may use the same token.
type tokenCredential struct {
	once sync.Once
	made Credential
	err  error
}

// WithSecret returns the token with a secret.
func (t Delegation) WithSecret(secret []byte) *Delegation {
	t.Secret, t.credentials = secret, &[2]tokenCredential{}
	return &t
}

// Until returns the token with another expiry.
func (t Delegation) Until(ms int64) *Delegation {
	t.ExpiresMs = ms
	return &t
}

// Holds reports whether the token is valid at the moment.
func (t *Delegation) Holds(now time.Time) bool { return now.UnixMilli() < t.ExpiresMs }

// RenewedBy reports whether a principal may change the token's expiry.
func (t *Delegation) RenewedBy(p Principal) bool {
	return t.Owner == p || slices.Contains(t.Renewers, p)
}

// Concerns reports whether a principal may see the token.
func (t *Delegation) Concerns(p Principal) bool { return t.Requester == p || t.RenewedBy(p) }

// credential returns the token's credential for a mechanism. Its salt is the same on all brokers.
func (t *Delegation) credential(m Mechanism) (Credential, error) {
	c := &t.credentials[0]
	if m == ScramSHA512 {
		c = &t.credentials[1]
	}
	c.once.Do(func() {
		salt := m.sign(t.Secret, "salt")
		c.made, c.err = NewCredential(m, base64.StdEncoding.EncodeToString(t.Secret), IterationsMin, bytes.NewReader(salt))
	})
	return c.made, c.err
}
