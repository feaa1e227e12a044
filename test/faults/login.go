package main

import (
	"context"
	"crypto/tls"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/xdg-go/scram"
)

// loginOf returns the options with which clients log in as user.
func loginOf(user string) []kgo.Opt {
	client := sync.OnceValues(func() (*scram.Client, error) { return scram.SHA256.NewClient(user, userPassword, "") })
	return []kgo.Opt{kgo.DialTLSConfig(&tls.Config{}), kgo.SASL(cachedSCRAM(client))}
}

// cachedSCRAM is SCRAM-SHA-256 that derives its keys from the password only once, as RFC 5802
// allows. A broker sees no difference.
//
// The mechanism of franz-go derives them for each connection. When a broker stops, all clients of
// the harness connect at once. They would then wait for each other's CPU time, and the harness
// would report that wait as a slow ack.
type cachedSCRAM func() (*scram.Client, error)

// Name implements sasl.Mechanism.
func (cachedSCRAM) Name() string { return "SCRAM-SHA-256" }

// Authenticate implements sasl.Mechanism.
func (m cachedSCRAM) Authenticate(context.Context, string) (sasl.Session, []byte, error) {
	client, err := m()
	if err != nil {
		return nil, nil, err
	}
	s := scramSession{client.NewConversation()}
	_, first, err := s.Challenge(nil)
	return s, first, err
}

type scramSession struct{ *scram.ClientConversation }

// Challenge implements sasl.Session.
func (s scramSession) Challenge(fromBroker []byte) (done bool, answer []byte, err error) {
	text, err := s.Step(string(fromBroker))
	return s.Done(), []byte(text), err
}
