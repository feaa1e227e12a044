package server

import (
	"encoding/base64"
	"errors"
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/security/auth"
)

// A deleted user loses its open connections and those of its tokens, wherever it was stored.
func TestDeletedUserLosesItsConnections(t *testing.T) {
	w, ctx := newSecretWorld(t), t.Context()
	cfg := w.config("")
	cfg.Bucket = ""
	n := openNode(t, cfg)
	_, admin := openClient(t, n.KafkaAddr(), loginAs("admin", "admin's")...)
	_, err := admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: "ada", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "ada's"}})
	if err != nil {
		t.Fatal(err)
	}
	ask := func(k *kgo.Client) error {
		return second(k.SeedBrokers()[0].Request(ctx, kmsg.NewPtrMetadataRequest()))
	}
	var clients []*kgo.Client
	for _, user := range []string{"ada", "admin"} {
		own, adm := openClient(t, n.KafkaAddr(), loginAs(user, user+"'s")...)
		token, err := adm.CreateDelegationToken(ctx, kadm.CreateDelegationToken{})
		login := scram.Auth{User: token.TokenID, Pass: base64.StdEncoding.EncodeToString(token.HMAC), IsToken: true}
		job, _ := openClient(t, n.KafkaAddr(), kgo.SASL(login.AsSha512Mechanism()))
		if err := errors.Join(err, ask(own), ask(job)); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, own, job)
	}
	users := n.authenticator.Users()
	if n.kafka.CloseRevoked(users.Revoked()); n.logged.count("was deleted") > 0 {
		t.Error("a valid login has lost its connection")
	}
	_, err = admin.AlterUserSCRAMs(ctx, []kadm.DeleteSCRAM{{User: "ada", Mechanism: kadm.ScramSha512}}, nil)
	err = errors.Join(err, os.WriteFile(w.users, []byte("a typing error"), 0o600))
	if users.Revoked()(&auth.Login{Principal: "User:admin", ByPassword: true}) {
		t.Error("an invalid file has deleted a user")
	}
	if err := errors.Join(err, os.WriteFile(w.users, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, k := range clients {
		until(t, "the client has to log in again", func() error { return unless(errors.Is(ask(k), kerr.SaslAuthenticationFailed), "it is served") })
	}
}

// The source removes a user and adds it again, faster than the replica follows. The tokens that the
// old user has created on the replica end.
func TestReplicaEndsTheTokensOfAReplacedUser(t *testing.T) {
	w, ctx := newSecretWorld(t), t.Context()
	source := w.source(w.config(w.keys(firstKey)))
	cfg := w.config(w.keys(firstKey))
	cfg.Replica = true
	replica := openNode(t, cfg)
	_, billing := openClient(t, replica.KafkaAddr(), loginAs("billing", "letmein")...)
	token, err := billing.CreateDelegationToken(ctx, kadm.CreateDelegationToken{})
	login := scram.Auth{User: token.TokenID, Pass: base64.StdEncoding.EncodeToString(token.HMAC), IsToken: true}
	job, _ := openClient(t, replica.KafkaAddr(), kgo.SASL(login.AsSha512Mechanism()))
	ask := func() error { return second(job.SeedBrokers()[0].Request(ctx, kmsg.NewPtrMetadataRequest())) }
	if err := errors.Join(err, ask()); err != nil {
		t.Fatal(err)
	}
	_, err = source.admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "new"}})
	if err != nil {
		t.Fatal(err)
	}
	until(t, "the token ends", func() error { return unless(errors.Is(ask(), kerr.SaslAuthenticationFailed), "it is served") })

	// A connection from before the change gets no valid token either.
	token, err = billing.CreateDelegationToken(ctx, kadm.CreateDelegationToken{})
	login = scram.Auth{User: token.TokenID, Pass: base64.StdEncoding.EncodeToString(token.HMAC), IsToken: true}
	if job, _ = openClient(t, replica.KafkaAddr(), kgo.SASL(login.AsSha512Mechanism())); err == nil && ask() == nil {
		t.Error("an old connection has created a token for the new password")
	}
}
