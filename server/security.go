package server

import (
	"crypto/rand"
	"crypto/x509"
	"slices"

	"tidewater/broker/access"
	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/security/auth"
	"tidewater/security/certfile"
)

// kafkaListeners are where clients are served, with what secures them.
func (b *Broker) kafkaListeners() ([]kafka.Listener, error) {
	configured, err := b.cfg.Listeners()
	if err != nil {
		return nil, err
	}
	principals, err := auth.ParseCertificateNames(b.cfg.KafkaPrincipalRules)
	if err != nil {
		return nil, err
	}
	logins := b.logins()
	var out []kafka.Listener
	for _, l := range configured {
		k := kafka.Listener{Name: l.Name, Addr: l.Addr}
		if l.Protocol.UsesTLS() {
			names := certfile.Config{Cert: b.cfg.KafkaCert, Key: b.cfg.KafkaKey, Options: "kafka-cert, kafka-key", Log: b.log}
			if l.Protocol == access.TLS && b.cfg.KafkaCA != "" {
				names.CA, names.Options = b.cfg.KafkaCA, "kafka-cert, kafka-key, kafka-ca"
				k.CertificateName = func(c *x509.Certificate) auth.Principal { return principals.Principal(c) }
			}
			files, err := certfile.Open(names)
			if err != nil {
				return nil, err
			}
			k.TLS = files.Server()
		}
		if l.Protocol.UsesSASL() {
			k.Logins = logins
			if !l.Protocol.UsesTLS() && slices.Contains(logins.Mechanisms, auth.Plain) {
				b.log.Warn("SASL PLAIN sends passwords unencrypted on this listener; use SASL_SSL, or remove PLAIN from sasl-mechanisms", "listener", l.Name)
			}
		}
		out = append(out, k)
	}
	return out, nil
}

func (b *Broker) users() *access.Users {
	return &access.Users{File: b.cfg.SASLUsersFile, View: b.controller.View, Source: b.source, SaltKey: b.saltKey, Log: b.lines}
}

// saltKey is for the salts of users without a stored one.
func (b *Broker) saltKey() []byte { return b.controller.DeriveKey("SCRAM: salts") }

func (b *Broker) logins() *auth.Logins {
	known := b.users()
	l := &auth.Logins{Credential: known.Credential, SessionMax: b.cfg.SASLSession, Attempts: b.attempts, Random: rand.Reader, SaltKey: known.SaltKey}
	l.Token = access.NewProvider("sasl-issuer", auth.TokenRules{Issuer: b.cfg.SASLIssuer, Audience: b.cfg.SASLAudience,
		Claim: b.cfg.SASLClaim, GroupsClaim: b.cfg.SASLGroupsClaim}, b.log).Check
	if b.cfg.DelegationTokenMaxLifetime > 0 {
		l.Delegation = func(id string) *auth.Delegation { return access.FindDelegation(id, b.controller.WaitView) }
	}
	for _, m := range b.cfg.SASLMechanisms {
		l.Mechanisms = append(l.Mechanisms, auth.Mechanism(m))
	}
	return l
}

// authorizer decides what clients may do; nil without authorization.
func (b *Broker) authorizer() *auth.Authorizer {
	if !b.cfg.Authorization {
		return nil
	}
	z := &auth.Authorizer{Rules: func() *auth.Rules {
		return b.source.Rules(b.controller.View().Rules())
	}, SuperUsers: map[auth.Principal]bool{}, AllowWithoutACL: b.cfg.AllowWithoutACL}
	z.ClosedTopic = cluster.AuditLogTopic
	for _, p := range b.cfg.SuperUsers {
		z.SuperUsers[auth.Principal(p)] = true
	}
	return z
}
