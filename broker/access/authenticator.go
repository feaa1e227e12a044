package access

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/internal/observe/loglimit"
	"tidewater/security/auth"
	"tidewater/security/certfile"
	"tidewater/security/kerberos"
)

// Authenticator has what a broker checks clients with, at all its addresses.
type Authenticator struct {
	Settings   *Settings
	Controller *cluster.Controller
	Source     *Source            // nil except on a read replica
	Attempts   *auth.Attempts     // limits failed logins at all addresses
	Kerberos   *kerberos.Acceptor // nil without GSSAPI
	Log        *slog.Logger
	Lines      *loglimit.Lines // of Log, for lines that clients can cause
}

// SecuredListener is a listener with what secures it. A field is nil if the listener does not use
// it.
type SecuredListener struct {
	Listener
	TLS             *tls.Config
	CertificateName func(*x509.Certificate) auth.Principal
	Logins          *auth.Logins
}

// Doors returns the addresses for Kafka clients, that of kafka-addr first.
func (g *Authenticator) Doors() ([]SecuredListener, error) {
	s := g.Settings
	configured, err := s.Listeners()
	if err != nil {
		return nil, err
	}
	principals, err := auth.ParseCertificateNames(s.KafkaPrincipalRules)
	if err != nil {
		return nil, err
	}
	logins := g.Logins()
	var doors []SecuredListener
	for _, l := range configured {
		d := SecuredListener{Listener: l}
		if l.Protocol.UsesTLS() {
			names := certfile.Config{Cert: s.KafkaCert, Key: s.KafkaKey, Options: "kafka-cert, kafka-key", Log: g.Log}
			if l.Protocol == TLS && s.KafkaCA != "" {
				names.CA, names.Options = s.KafkaCA, "kafka-cert, kafka-key, kafka-ca"
				d.CertificateName = principals.Principal
			}
			files, err := certfile.Open(names)
			if err != nil {
				return nil, err
			}
			d.TLS = files.Server()
		}
		if l.Protocol.UsesSASL() {
			d.Logins = logins
			if !l.Protocol.UsesTLS() && slices.Contains(logins.Mechanisms, auth.Plain) {
				g.Log.Warn("SASL PLAIN sends passwords unencrypted on this listener; use SASL_SSL, or remove PLAIN from sasl-mechanisms", "listener", l.Name)
			}
		}
		doors = append(doors, d)
	}
	return doors, nil
}

// Users returns those who can log in with a password.
func (g *Authenticator) Users() *Users {
	// For users without a stored salt. If these salts changed, a stranger would see which users exist.
	saltKey := func() []byte { return g.Controller.DeriveLastingKey("SCRAM: salts") }
	return &Users{File: g.Settings.SASLUsersFile, View: g.Controller.View, Source: g.Source, SaltKey: saltKey, Log: g.Lines}
}

// Logins returns the enabled ways to log in.
func (g *Authenticator) Logins() *auth.Logins {
	s, users := g.Settings, g.Users()
	l := &auth.Logins{Credential: users.Credential, SessionMax: s.SASLSession, Attempts: g.Attempts, Random: rand.Reader, SaltKey: users.SaltKey}
	l.FileUsers, l.SourcePassword = users.namesInFile, users.sourcePassword
	rules := auth.TokenRules{Issuer: s.SASLIssuer, Audience: s.SASLAudience, Claim: s.SASLClaim, GroupsClaim: s.SASLGroupsClaim}
	l.Token = NewProvider("sasl-issuer", rules, g.Log).Check
	l.HTTPTokens, l.Kerberos = s.httpTokens(), g.Kerberos.Begin
	if s.DelegationTokenMaxLifetime > 0 {
		l.Delegation = func(id string) *auth.Delegation { return users.unlessStale(FindDelegation(id, g.Controller.WaitView)) }
	}
	for _, m := range s.SASLMechanisms {
		l.Mechanisms = append(l.Mechanisms, auth.Mechanism(m))
	}
	return l
}

// Authorizer returns what decides what clients may do, nil without authorization.
func (g *Authenticator) Authorizer() *auth.Authorizer {
	if !g.Settings.Authorization {
		return nil
	}
	z := &auth.Authorizer{
		Rules:      func() *auth.Rules { return g.Source.Rules(g.Controller.View().Rules()) },
		SuperUsers: map[auth.Principal]bool{}, AllowWithoutACL: g.Settings.AllowWithoutACL,
		ClosedTopic: cluster.AuditLogTopic, SecretTopic: cluster.TransformCodeTopic,
	}
	for _, p := range g.Settings.SuperUsers {
		z.SuperUsers[auth.Principal(p)] = true
	}
	return z
}
