package cluster

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"time"
)

// clusterSecretBytes is the length of a new cluster's secret, and of each key derived from it. A
// rotation keeps these bytes, and replaces as many behind them.
const clusterSecretBytes = 32

// secretWait is how long DeriveKey waits for the secret of a cluster that has just been founded.
// The controller's leader creates it in its next round.
const secretWait = 2 * time.Second

const (
	kindCreateSecret = 25
	kindRotateSecret = 33
)

// The snapshot for the bucket has the secret only encrypted; see Export.
var secretValue = singletonTable{
	tableInfo: tableInfo{letter: 'x', title: "the cluster's secret", secret: true,
		commands: map[uint64]func() Command{
			kindCreateSecret: func() Command { return &CreateSecret{} },
			kindRotateSecret: func() Command { return &RotateSecret{} },
		}},
	clear:  func(v *View) { v.secret = nil },
	isSet:  func(v *View) bool { return v.secret != nil },
	value:  func(v *View) any { return v.secret },
	decode: func(v *View, b []byte) (err error) { v.secret, err = decode[[]byte](b); return err },
}

// DeriveKey returns a key of 32 bytes that all brokers of the cluster share and nobody else knows,
// for a single purpose. The label names the purpose and what the key is used for, for example
// "iceberg catalog: login tokens"; other labels give independent keys (HKDF-SHA256, RFC 5869). The
// key stays the same until RotateSecret.
//
// Call it for each use instead of keeping the key: a new cluster may have no secret yet, and the
// key is then this process's own. Other brokers have other keys, and a restart changes this one.
//
// Never write the key to the log, the bucket or a response.
func (c *Controller) DeriveKey(label string) []byte { return derive(c.secret(), label) }

// DeriveLastingKey is DeriveKey for a key that no rotation changes. It must grant no access.
func (c *Controller) DeriveLastingKey(label string) []byte {
	return derive(c.secret()[:clusterSecretBytes], label)
}

func (c *Controller) secret() []byte {
	v := c.View()
	if v.secret == nil && v.identity != (Identity{}) {
		ctx, cancel := context.WithTimeout(context.Background(), secretWait)
		defer cancel()
		if newer, err := c.WaitView(ctx, func(v *View) bool { return v.secret != nil }); err == nil {
			v = newer
		}
	}
	if v.secret == nil {
		return c.ownSecret
	}
	return v.secret
}

func derive(secret []byte, label string) []byte {
	key, err := hkdf.Key(sha256.New, secret, nil, label, clusterSecretBytes)
	if err != nil {
		panic(fmt.Sprintf("derive key: %v", err)) // only for keys of over 8,160 bytes
	}
	return key
}

func drawSecret(random io.Reader) ([]byte, error) {
	secret := make([]byte, clusterSecretBytes)
	if _, err := io.ReadFull(random, secret); err != nil {
		return nil, fmt.Errorf("draw secret: %w", err)
	}
	return secret, nil
}

// secret creates the cluster's secret if it has none.
func (d *leaderTasks) secret(ctx context.Context, _ time.Time) error {
	v := d.c.View()
	// A restore may bring the lost cluster's secret.
	if v.secret != nil || v.identity == (Identity{}) || v.restoring {
		return nil
	}
	secret, err := drawSecret(d.c.cfg.Random)
	if err != nil {
		return err
	}
	if err := d.propose(ctx, &CreateSecret{secret}); err != nil {
		return fmt.Errorf("create the cluster's secret: %w", err)
	}
	return nil
}

// CreateSecret gives the cluster its secret. If it has one already, that one stays.
type CreateSecret struct {
	Secret []byte `cbor:"1,keyasint,omitempty"`
}

func (s *CreateSecret) kind() uint64 { return kindCreateSecret }

func (s *CreateSecret) apply(st *state) (any, error) {
	if len(s.Secret) != clusterSecretBytes {
		return nil, fmt.Errorf("%w: the cluster's secret has %d bytes, want %d", ErrInvalidRequest, len(s.Secret), clusterSecretBytes)
	}
	if st.v.secret == nil {
		st.putSecret(s.Secret)
	}
	return nil, nil
}

// RotateSecret changes all keys of DeriveKey. Other brokers follow when their views do.
func (c *Controller) RotateSecret(ctx context.Context) error {
	_, err := c.change(ctx, false, func(planner) (Command, error) {
		secret, err := drawSecret(c.cfg.Random)
		return &RotateSecret{secret}, err
	})
	return err
}

// RotateSecret sets the second part of the cluster's secret.
type RotateSecret struct {
	Secret []byte `cbor:"1,keyasint,omitempty"`
}

func (s *RotateSecret) kind() uint64 { return kindRotateSecret }

func (s *RotateSecret) apply(st *state) (any, error) {
	if len(st.v.secret) < clusterSecretBytes {
		return nil, fmt.Errorf("%w: the cluster has no secret yet; try again", ErrInvalidRequest)
	}
	st.putSecret(slices.Concat(st.v.secret[:clusterSecretBytes], s.Secret))
	return nil, nil
}

func (s *state) putSecret(secret []byte) {
	s.v.secret = secret
	secretValue.changed(s)
}
