package server

import (
	"slices"

	"tidewater/broker/access"
	"tidewater/internal/kafkaconfig"
	"tidewater/security/auth"
)

// listeners are where clients are served, that of kafka-addr first.
func (c *Config) listeners() ([]access.Listener, error) {
	return access.ParseListeners(c.KafkaSecurity, c.KafkaAddr, c.KafkaAdvertised, c.KafkaListeners)
}

// loginOption is the option by which clients have to show who they are, or may not do everything,
// for messages; empty if all may do everything.
func (c *Config) loginOption() string {
	if c.Authorization {
		return "authorization"
	}
	all, err := c.listeners()
	if err != nil {
		return "" // reported elsewhere
	}
	return access.LoginOption(all, c.KafkaCA != "")
}

// validateKafka adds the faults of how clients are served.
func (c *Config) validateKafka(f *faults) {
	all, err := c.listeners()
	f.when(err != nil, "%w", err)
	secure := slices.ContainsFunc(all, func(l access.Listener) bool { return l.Protocol.UsesTLS() })
	f.when(secure && (c.KafkaCert == "" || c.KafkaKey == ""), "kafka-cert, kafka-key: a listener with SSL or SASL_SSL requires both, as PEM files")
	f.when(!secure && (c.KafkaCert != "" || c.KafkaKey != "" || c.KafkaCA != ""),
		"kafka-cert, kafka-key, kafka-ca: no listener speaks TLS: set kafka-security to SSL or SASL_SSL, or leave them out")
	_, err = auth.ParseCertificateNames(c.KafkaPrincipalRules)
	f.when(err != nil, "kafka-principal-rules: %w", err)
	for _, m := range c.SASLMechanisms {
		f.when(!slices.Contains(mechanisms, auth.Mechanism(m)), "sasl-mechanisms: %q: want some of %v", m, mechanisms)
	}
	if slices.Contains(c.SASLMechanisms, string(auth.OAuthBearer)) {
		err := access.CheckIssuer("sasl-issuer", c.SASLIssuer)
		f.when(err != nil, "%w", err)
	}
	if c.SASLUsersFile != "" {
		_, err := access.ReadUsers(c.SASLUsersFile)
		f.when(err != nil, "sasl-users-file: %w", err)
	}
	f.when(c.DelegationTokenMaxLifetime < 0, "delegation-token-max-lifetime: %s: want 0 (disables delegation tokens) or more", c.DelegationTokenMaxLifetime)
	f.when(c.DelegationTokenExpiryTime <= 0, "delegation-token-expiry-time: %s: want more than 0", c.DelegationTokenExpiryTime)
	f.when(c.SASLSession < 0, "sasl-session: %s: want 0 (no limit) or more", c.SASLSession)
	for _, fault := range kafkaconfig.CheckBroker(c.KafkaProperties) {
		f.when(true, "kafka-properties: %w", fault)
	}
	for _, p := range c.SuperUsers {
		err := auth.Principal(p).Validate()
		f.when(err != nil, "super-users: %w", err)
	}
	f.when(c.Authorization && len(c.SuperUsers) == 0, "super-users: authorization requires a principal that can create the first ACLs, such as User:admin")
	f.when(!c.Authorization && (len(c.SuperUsers) > 0 || c.AllowWithoutACL),
		"authorization: super-users and allow-without-acl have no effect while it is off: set authorization to true")
}

// mechanisms are those that can be served.
var mechanisms = []auth.Mechanism{auth.ScramSHA256, auth.ScramSHA512, auth.Plain, auth.OAuthBearer}
