package access

import (
	"net"
	"slices"
	"time"

	"github.com/spf13/pflag"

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
	// SASLKerberosKeytab has the keys of the principals SASLKerberosService/HOST, for GSSAPI.
	// SASLKerberosRules map clients' principals to users. SASLKerberosRealm is the local realm; if
	// empty, it is that of the keys. Kerberos returns the values that are in effect.
	SASLKerberosKeytab  string
	SASLKerberosService string
	SASLKerberosRules   []string
	SASLKerberosRealm   string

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

// SetDefaults implements setting.Feature. The defaults of delegation tokens are Kafka's.
func (s *Settings) SetDefaults() {
	*s = Settings{
		KafkaAddr:                  "127.0.0.1:9092",
		KafkaSecurity:              string(Plaintext),
		SASLMechanisms:             []string{string(auth.ScramSHA256), string(auth.ScramSHA512)},
		SASLClaim:                  "sub",
		SASLKerberosService:        "kafka",
		SASLKerberosRules:          []string{"DEFAULT"},
		DelegationTokenMaxLifetime: 7 * 24 * time.Hour,
		DelegationTokenExpiryTime:  24 * time.Hour,
	}
}

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.KafkaAddr, "kafka-addr", s.KafkaAddr, "listen address for Kafka clients, host:port")
	f.StringVar(&s.KafkaAdvertised, "kafka-advertised", s.KafkaAdvertised, "host:port that clients connect to; kafka-addr if empty")
	f.StringVar(&s.KafkaSecurity, "kafka-security", s.KafkaSecurity, "security protocol of kafka-addr: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
	f.StringSliceVar(&s.KafkaListeners, "kafka-listeners", s.KafkaListeners,
		"additional listeners for Kafka clients, NAME=PROTOCOL://HOST:PORT; add ?advertised=HOST:PORT if clients connect to another address; a list")
	f.StringVar(&s.KafkaCert, "kafka-cert", s.KafkaCert, "PEM file: TLS certificate for Kafka clients; reloaded when it changes")
	f.StringVar(&s.KafkaKey, "kafka-key", s.KafkaKey, "PEM file: private key of kafka-cert")
	f.StringVar(&s.KafkaCA, "kafka-ca", s.KafkaCA,
		"PEM file: CA certificates that sign client certificates; if set, SSL listeners require a client certificate")
	f.StringVar(&s.KafkaPrincipalRules, "kafka-principal-rules", s.KafkaPrincipalRules,
		"rules that map a client certificate's name to a principal, as in Kafka's ssl.principal.mapping.rules; empty uses the whole name")
	f.DurationVar(&s.DelegationTokenMaxLifetime, "delegation-token-max-lifetime",
		s.DelegationTokenMaxLifetime, "maximum lifetime of a delegation token, including renewals; 0 disables delegation tokens")
	f.DurationVar(&s.DelegationTokenExpiryTime, "delegation-token-expiry-time", s.DelegationTokenExpiryTime,
		"maximum time until a delegation token expires if it is not renewed")
	f.BoolVar(&s.Authorization, "authorization", s.Authorization, "check ACLs: clients may do only what ACLs allow")
	f.StringSliceVar(&s.SuperUsers, "super-users", s.SuperUsers, "principals that may do everything without ACLs, such as User:admin; a list")
	f.BoolVar(&s.AllowWithoutACL, "allow-without-acl", s.AllowWithoutACL, "with authorization: allow access to resources without ACLs")
	f.StringVar(&s.MetadataKeyFile, "metadata-key-file", s.MetadataKeyFile,
		"file with the keys that encrypt users' passwords in the bucket, the same on all brokers, restores and read replicas; "+
			"the first line encrypts, all lines decrypt; reread when it changes; without it the bucket has no passwords")
	f.StringSliceVar(&s.SASLMechanisms, "sasl-mechanisms", s.SASLMechanisms,
		"enabled SASL mechanisms: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER, GSSAPI; a list")
	f.StringVar(&s.SASLUsersFile, "sasl-users-file", s.SASLUsersFile,
		"file with additional users of this broker, such as the first administrator, one NAME:PASSWORD per line; reread at each login")
	f.StringVar(&s.SASLIssuer, "sasl-issuer", s.SASLIssuer, "URL of the OpenID provider that issues tokens for OAUTHBEARER and for HTTP clients, https://...")
	f.StringVar(&s.SASLAudience, "sasl-audience", s.SASLAudience, "expected token audience; empty disables the check")
	f.StringVar(&s.SASLClaim, "sasl-claim", s.SASLClaim, "token claim that contains the user name; people must not be able to choose its value")
	f.StringVar(&s.SASLGroupsClaim, "sasl-groups-claim", s.SASLGroupsClaim,
		"token claim that lists the user's groups, which can be members of roles, such as groups or realm_access.roles; empty ignores groups")
	f.StringVar(&s.SASLKerberosKeytab, "sasl-kerberos-keytab", s.SASLKerberosKeytab,
		"keytab with the keys of this broker's Kerberos principal, for GSSAPI; reread at each login")
	f.StringVar(&s.SASLKerberosService, "sasl-kerberos-service-name", s.SASLKerberosService,
		"first part of this broker's Kerberos principal, as in Kafka's sasl.kerberos.service.name")
	f.StringSliceVar(&s.SASLKerberosRules, "sasl-kerberos-principal-to-local-rules", s.SASLKerberosRules,
		"rules that map a Kerberos principal to a user, as in Kafka's sasl.kerberos.principal.to.local.rules; a list")
	f.StringVar(&s.SASLKerberosRealm, "sasl-kerberos-realm", s.SASLKerberosRealm,
		"local Kerberos realm, whose principals need no rule that names their realm; the realm of the keytab if empty")
	f.DurationVar(&s.SASLSession, "sasl-session", s.SASLSession,
		"how long a login is valid before the client must authenticate again; 0 means until the connection closes")
}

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

	mechanisms := auth.AllMechanisms()
	for _, m := range s.SASLMechanisms {
		f.When(!slices.Contains(mechanisms, auth.Mechanism(m)), "sasl-mechanisms: %q: want some of %v", m, mechanisms)
	}
	if slices.Contains(s.SASLMechanisms, string(auth.OAuthBearer)) || s.httpTokens() {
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
