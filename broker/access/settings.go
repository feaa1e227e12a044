package access

import (
	"net"
	"slices"
	"time"

	"tidewater/internal/setting"
	"tidewater/security/auth"
	"tidewater/security/keyring"
)

// Settings say where Kafka clients connect, how they log in, and what they may do.
type Settings struct {
	// KafkaAddr is the listen address for Kafka clients, and KafkaAdvertised the host:port that they
	// get; if empty, it is KafkaAddr.
	KafkaAddr       string
	KafkaAdvertised string
	// KafkaSecurity is the security protocol of KafkaAddr: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.
	// KafkaListeners are additional listeners, NAME=PROTOCOL://HOST:PORT, with ?advertised=HOST:PORT if
	// clients connect to another address.
	KafkaSecurity  string
	KafkaListeners []string
	// KafkaCert and KafkaKey are PEM files for TLS with clients. They are reloaded when they change.
	// With KafkaCA, SSL listeners require client certificates that one of its CAs has signed.
	// KafkaPrincipalRules map the names in these to principals (ssl.principal.mapping.rules).
	KafkaCert           string
	KafkaKey            string
	KafkaCA             string
	KafkaPrincipalRules string

	// SASLMechanisms are the enabled mechanisms. SASLUsersFile has additional users of this broker, one
	// NAME:PASSWORD per line. SASLSession is how long a login is valid; 0 is until the connection ends.
	SASLMechanisms []string
	SASLUsersFile  string
	SASLSession    time.Duration
	// DelegationTokenMaxLifetime is how long a delegation token can be renewed; with 0 there are none.
	// DelegationTokenExpiryTime is how long each renewal lasts.
	DelegationTokenMaxLifetime time.Duration
	DelegationTokenExpiryTime  time.Duration
	// SASLIssuer is the OpenID provider that issues OAUTHBEARER tokens, https://…. SASLAudience is the
	// expected audience of a token; empty disables the check. SASLClaim is the claim with the user's
	// name.
	SASLIssuer   string
	SASLAudience string
	SASLClaim    string
	// SASLGroupsClaim is the claim with the user's groups, which lead to roles; empty ignores groups.
	SASLGroupsClaim string

	// Authorization checks ACLs: clients may do only what ACLs allow. SuperUsers may do everything.
	// With AllowWithoutACL, every client may use resources without ACLs.
	Authorization   bool
	SuperUsers      []string
	AllowWithoutACL bool
	// MetadataKeyFile has the keys that encrypt passwords and other secrets in the bucket's cluster
	// metadata, one per line in base64, the same on all brokers. The first one encrypts. Without keys
	// the bucket has no secrets.
	MetadataKeyFile string
}

// DefaultSettings returns the defaults. Those of delegation tokens are Kafka's.
func DefaultSettings() Settings {
	return Settings{
		KafkaAddr:                  "127.0.0.1:9092",
		KafkaSecurity:              string(Plaintext),
		SASLMechanisms:             []string{string(auth.ScramSHA256), string(auth.ScramSHA512)},
		SASLClaim:                  "sub",
		DelegationTokenMaxLifetime: 7 * 24 * time.Hour,
		DelegationTokenExpiryTime:  24 * time.Hour,
	}
}

// mechanisms are those that a broker can serve.
var mechanisms = []auth.Mechanism{auth.ScramSHA256, auth.ScramSHA512, auth.Plain, auth.OAuthBearer}

// Validate returns all faults of the settings, and of the files with users and keys.
func (s *Settings) Validate() error {
	var f setting.Faults
	all, err := s.Listeners()
	f.Add(err)
	f.Address("kafka-advertised", s.KafkaAdvertised)
	_, _, err = net.SplitHostPort(s.KafkaAddr)
	f.When(err != nil, "kafka-addr: %q: want host:port", s.KafkaAddr)
	secure := slices.ContainsFunc(all, func(l Listener) bool { return l.Protocol.UsesTLS() })
	f.When(secure && (s.KafkaCert == "" || s.KafkaKey == ""), "kafka-cert, kafka-key: a listener with SSL or SASL_SSL requires both, as PEM files")
	f.When(!secure && (s.KafkaCert != "" || s.KafkaKey != "" || s.KafkaCA != ""),
		"kafka-cert, kafka-key, kafka-ca: no listener speaks TLS: set kafka-security to SSL or SASL_SSL, or leave them out")
	_, err = auth.ParseCertificateNames(s.KafkaPrincipalRules)
	f.Of("kafka-principal-rules", err)

	for _, m := range s.SASLMechanisms {
		f.When(!slices.Contains(mechanisms, auth.Mechanism(m)), "sasl-mechanisms: %q: want some of %v", m, mechanisms)
	}
	if slices.Contains(s.SASLMechanisms, string(auth.OAuthBearer)) {
		f.Add(CheckIssuer("sasl-issuer", s.SASLIssuer))
	}
	if s.SASLUsersFile != "" {
		_, err := ReadUsers(s.SASLUsersFile)
		f.Of("sasl-users-file", err)
	}
	f.When(s.DelegationTokenMaxLifetime < 0, "delegation-token-max-lifetime: %s: want 0 (disables delegation tokens) or more", s.DelegationTokenMaxLifetime)
	f.When(s.DelegationTokenExpiryTime <= 0, "delegation-token-expiry-time: %s: want more than 0", s.DelegationTokenExpiryTime)
	f.When(s.SASLSession < 0, "sasl-session: %s: want 0 (no limit) or more", s.SASLSession)

	for _, p := range s.SuperUsers {
		f.Of("super-users", auth.Principal(p).Validate())
	}
	f.When(s.Authorization && len(s.SuperUsers) == 0, "super-users: authorization requires a principal that can create the first ACLs, such as User:admin")
	f.When(!s.Authorization && (len(s.SuperUsers) > 0 || s.AllowWithoutACL),
		"authorization: super-users and allow-without-acl have no effect while it is off: set authorization to true")
	if s.MetadataKeyFile != "" {
		_, err := keyring.Read(s.MetadataKeyFile)
		f.Of("metadata-key-file", err)
	}
	return f.Err()
}

// Listeners returns the addresses for Kafka clients, that of kafka-addr first.
func (s *Settings) Listeners() ([]Listener, error) {
	return ParseListeners(s.KafkaSecurity, s.KafkaAddr, s.KafkaAdvertised, s.KafkaListeners)
}

// LoginOption returns the option by which clients have to log in, or may not do everything, for
// messages. It is empty if all may do everything.
func (s *Settings) LoginOption() string {
	if s.Authorization {
		return "authorization"
	}
	all, err := s.Listeners()
	if err != nil {
		return "" // Validate reports it
	}
	return LoginOption(all, s.KafkaCA != "")
}

// OpenToAll reports whether clients of kafka-addr may do everything without a login.
func (s *Settings) OpenToAll() bool {
	main := *s
	main.KafkaListeners = nil
	return main.LoginOption() == ""
}
