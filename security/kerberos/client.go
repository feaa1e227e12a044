package kerberos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/credentials"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
	"github.com/twmb/franz-go/pkg/sasl"

	"tidewater/security/auth"
)

// Client logs a Kafka client in with the tickets that kinit has stored. It finds them and the KDC
// as MIT's programs do, by $KRB5CCNAME and $KRB5_CONFIG. Each login reads both again, so a
// long-running command uses renewed tickets.
type Client struct {
	// Service is the first part of the brokers' principals.
	Service string
	// Keytab, if set, is the path of a file with the keys of Principal. It replaces kinit.
	Principal, Keytab string
}

// Name implements sasl.Mechanism.
func (Client) Name() string { return string(auth.GSSAPI) }

// Authenticate implements sasl.Mechanism.
func (c Client) Authenticate(_ context.Context, addr string) (sasl.Session, []byte, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, nil, err
	}
	var s clientSession
	var request []byte
	service := c.Service + "/" + strings.ToLower(host)
	if err := recovered(func() (err error) { request, err = s.begin(c, service); return err }); err != nil {
		// Not wrapped: the Kafka client would take a KDC that is down for a broker that is down.
		return nil, nil, fmt.Errorf("get a Kerberos ticket for %s: %v", service, err)
	}
	return &s, request, nil
}

// clientSession is one login of a Client.
type clientSession struct {
	key      types.EncryptionKey
	sequence uint32
}

// begin gets a ticket, and returns the first message.
func (s *clientSession) begin(c Client, service string) ([]byte, error) {
	user, err := c.loadUser()
	if err != nil {
		return nil, err
	}
	defer user.Destroy()
	ticket, key, err := user.GetServiceTicket(service)
	if err != nil {
		return nil, err
	}
	proof, err := types.NewAuthenticator(user.Credentials.Domain(), user.Credentials.CName())
	if err != nil {
		return nil, err
	}
	// 16 is the length of the channel bindings, which are zero. Mutual authentication is not needed:
	// the broker's signature on its offer proves that it could decrypt the ticket.
	proof.Cksum = types.Checksum{CksumType: chksumtype.GSSAPI, Checksum: []byte{0: 16, contextFlagsAt: gssapi.ContextFlagInteg, contextBytes - 1: 0}}
	s.key, s.sequence = key, uint32(proof.SeqNumber)
	request, err := messages.NewAPReq(ticket, key, proof)
	if err != nil {
		return nil, err
	}
	message, err := request.Marshal()
	if err != nil {
		return nil, err
	}
	return frame(requestKind, message)
}

// Challenge implements sasl.Session.
func (s *clientSession) Challenge(said []byte) (done bool, answer []byte, err error) {
	offer, err := fromBroker.unwrap(s.key, said)
	if err != nil {
		return false, nil, fmt.Errorf("check the broker's Kerberos signature: %w", err)
	}
	if len(offer) != len(noLayer) || offer[0]&noLayer[0] == 0 {
		return false, nil, errors.New("the broker requires a security layer of GSSAPI")
	}
	answer, err = fromClient.wrap(s.key, s.sequence, []byte(noLayer))
	return true, answer, err
}

// loadUser returns a Kerberos client with the keytab, or with the tickets of the user's cache.
func (c Client) loadUser() (*client.Client, error) {
	settings, err := loadSettings()
	if err != nil {
		return nil, err
	}
	// MIT's programs look for a KDC in DNS if the file names none. The library does not by default.
	settings.LibDefaults.DNSLookupKDC = true
	// Request the session keys that brokers accept. The library's default has RC4, and lacks SHA-2.
	settings.LibDefaults.DefaultTGSEnctypeIDs = slices.Sorted(maps.Keys(keyBytes))
	slices.Reverse(settings.LibDefaults.DefaultTGSEnctypeIDs) // the strongest first
	if c.Keytab != "" {
		return c.loadKeytab(settings)
	}
	path := strings.TrimPrefix(cmp.Or(os.Getenv("KRB5CCNAME"), fmt.Sprint("/tmp/krb5cc_", os.Getuid())), "FILE:")
	var cache *credentials.CCache
	// Other types of cache, such as KEYRING: and KCM:, fail here as files that do not exist.
	if err := recovered(func() (err error) { cache, err = credentials.LoadCCache(path); return err }); err != nil {
		return nil, fmt.Errorf("read the ticket cache %s: %w; run kinit, with $KRB5CCNAME set to FILE:PATH", path, err)
	}
	granting, ok := cache.GetEntry(types.PrincipalName{NameString: []string{"krbtgt", cache.GetClientRealm()}})
	if !ok || granting.EndTime.Before(time.Now()) {
		return nil, fmt.Errorf("the tickets in %s have expired; run kinit", path)
	}
	return client.NewFromCCache(cache, settings)
}

// loadKeytab returns a Kerberos client that gets its tickets with the keytab.
func (c Client) loadKeytab(settings *config.Config) (*client.Client, error) {
	keys, err := keytab.Load(c.Keytab)
	if err != nil { // the library's error can quote the keys
		return nil, fmt.Errorf("%s is not a readable keytab", c.Keytab)
	}
	// The KDC must answer with a cipher for which the keytab has a key.
	settings.LibDefaults.DefaultTktEnctypeIDs = nil
	for _, e := range keys.Entries {
		if isAES(e.Key) {
			settings.LibDefaults.DefaultTktEnctypeIDs = append(settings.LibDefaults.DefaultTktEnctypeIDs, e.Key.KeyType)
		}
	}
	user, realm, _ := strings.Cut(c.Principal, "@")
	// Active Directory does not answer the library's negotiation of FAST.
	return client.NewWithKeytab(user, cmp.Or(realm, settings.LibDefaults.DefaultRealm), keys, settings, client.DisablePAFXFAST(true)), nil
}

// loadSettings reads the first krb5.conf that exists.
func loadSettings() (*config.Config, error) {
	for _, path := range filepath.SplitList(cmp.Or(os.Getenv("KRB5_CONFIG"), "/etc/krb5.conf")) {
		if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
			continue
		}
		settings, err := config.Load(path)
		if err != nil && !errors.As(err, new(config.UnsupportedDirective)) {
			return nil, fmt.Errorf("read %s: %w", path, err)
		}
		return settings, nil
	}
	return config.New(), nil
}
