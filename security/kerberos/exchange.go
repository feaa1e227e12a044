package kerberos

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jcmturner/gofork/encoding/asn1"
	"github.com/jcmturner/gokrb5/v8/asn1tools"
	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana"
	"github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/iana/msgtype"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"

	"tidewater/security/auth"
)

const (
	// clockSkewMax is how far clocks may differ. All Kerberos implementations have this default.
	clockSkewMax = 5 * time.Minute
	// messageBytesMax limits a client's message. Active Directory puts a user's groups into the ticket,
	// which then has up to 65,535 bytes.
	messageBytesMax = 128 << 10
)

// exchange is one login. The package comment shows its steps.
type exchange struct {
	acceptor *Acceptor
	next     func(said []byte) (answer []byte, err error) // nil when the exchange is over

	client    string // from the ticket, once that is decrypted
	principal auth.Principal
	key       types.EncryptionKey // signs the last two messages
	sequence  uint32
}

// User implements auth.Exchange.
func (e *exchange) User() string { return e.client }

// Step implements auth.Exchange.
func (e *exchange) Step(said []byte) (answer []byte, login *auth.Login, err error) {
	step := e.next
	e.next = nil
	switch {
	case step == nil:
		err = errors.New("the exchange is over")
	case len(said) > messageBytesMax:
		err = refuse(malformed, "it has %d bytes, and the limit is %d", len(said), messageBytesMax)
	default:
		err = recovered(func() (err error) { answer, err = step(said); return err })
	}
	if err != nil {
		why := &refusal{malformed, err.Error()}
		errors.As(err, &why) // unless the step has named a reason
		e.next = nil
		e.acceptor.results[why.result].Add(1)
		return nil, nil, why
	}
	if e.next != nil {
		return answer, nil, nil
	}
	// As in Kafka, the login does not end with the ticket: many clients cannot authenticate again.
	e.acceptor.results[accepted].Add(1)
	return nil, &auth.Login{Principal: e.principal}, nil
}

// acceptTicket checks the client's first message (RFC 4120 3.2.3).
func (e *exchange) acceptTicket(said []byte) ([]byte, error) {
	var request messages.APReq
	if message, ok := unframe(requestKind, said); !ok || !fewElements(message) || request.Unmarshal(message) != nil {
		return nil, errors.New("it is not a Kerberos 5 AP-REQ; SPNEGO and NTLM are not supported")
	}
	keys, now := e.acceptor.keys(), e.acceptor.now()
	ticket, err := decryptTicket(request.Ticket, keys)
	if err != nil {
		return nil, err
	}
	client := name{ticket.CName.NameString, ticket.CRealm}
	e.client = client.String()

	// Anybody can copy a ticket. The authenticator proves that the client also has its session key.
	proof, err := decryptAuthenticator(request.EncryptedAuthenticator, ticket)
	if err != nil {
		return nil, err
	}
	made := proof.CTime.Add(time.Duration(proof.Cusec) * time.Microsecond)
	if err := checkValidity(ticket, made, now); err != nil {
		return nil, err
	}
	if e.principal, err = e.acceptor.rules.principal(client, keys.Realm); err != nil {
		return nil, err
	}
	// This check is the last, so that only users of the cluster fill the cache.
	sealed := request.EncryptedAuthenticator.Cipher
	if err := e.acceptor.replays.add(e.client, replayID(sealed[len(sealed)-len(replayID{}):]), made, now); err != nil {
		return nil, err
	}

	// Without an AP-REP, the client expects the broker to count from the client's sequence number. The
	// AP-REP names the same number.
	e.key, e.sequence = ticket.Key, uint32(proof.SeqNumber)
	if proof.SubKey.KeyType != 0 {
		e.key = proof.SubKey
	}
	if proof.Cksum.Checksum[contextFlagsAt]&gssapi.ContextFlagMutual == 0 && request.APOptions.At(flags.APOptionMutualRequired) == 0 {
		return e.offer(nil)
	}
	e.next = e.offer
	return reply(messages.EncAPRepPart{CTime: proof.CTime, Cusec: proof.Cusec, SequenceNumber: int64(e.sequence)}, ticket.Key)
}

// decryptTicket returns the part of a ticket that the KDC has encrypted.
func decryptTicket(t messages.Ticket, keys *Keytab) (*messages.EncTicketPart, error) {
	version := uint32(t.EncPart.KVNO)
	candidates, err := keys.keysFor(name{t.SName.NameString, t.Realm}, t.EncPart.EType, version)
	if err != nil {
		return nil, err
	}
	if !decryptable(t.EncPart, candidates[0].key) {
		return nil, errors.New("the ticket is too short")
	}
	for _, c := range candidates {
		// A client can send DecryptedEncPart in clear text, and the library's parser fills it in. Decrypt
		// replaces all of it.
		if t.Decrypt(c.key) == nil {
			return &t.DecryptedEncPart, nil
		}
	}
	return nil, wrongKeyError(candidates[0], version)
}

// decryptAuthenticator returns the authenticator, if it belongs to the ticket.
func decryptAuthenticator(sealed types.EncryptedData, ticket *messages.EncTicketPart) (*types.Authenticator, error) {
	if !isAES(ticket.Key) {
		return nil, refuse(weakCipher, "the session key is for %s: enable AES at the client and the KDC", cipherName(ticket.Key.KeyType))
	}
	if !decryptable(sealed, ticket.Key) {
		return nil, errors.New("the authenticator is too short")
	}
	var proof types.Authenticator
	plain, err := crypto.DecryptEncPart(sealed, ticket.Key, keyusage.AP_REQ_AUTHENTICATOR)
	switch {
	case err != nil:
		return nil, refuse(invalidTicket, "the client does not have its session key")
	case proof.Unmarshal(plain) != nil || proof.Cksum.CksumType != chksumtype.GSSAPI || len(proof.Cksum.Checksum) < contextBytes:
		return nil, errors.New("the authenticator is not one of GSSAPI")
	case proof.CRealm != ticket.CRealm || !slices.Equal(proof.CName.NameString, ticket.CName.NameString):
		return nil, refuse(invalidTicket, "the client claims to be %s", name{proof.CName.NameString, proof.CRealm})
	case proof.SubKey.KeyType != 0 && !isAES(proof.SubKey):
		return nil, refuse(weakCipher, "the client's subkey is for %s, with %d bytes", cipherName(proof.SubKey.KeyType), len(proof.SubKey.KeyValue))
	}
	return &proof, nil
}

// checkValidity checks the times and flags of a ticket. made is the client's time.
func checkValidity(ticket *messages.EncTicketPart, made, now time.Time) error {
	format := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	start := ticket.StartTime
	if start.IsZero() {
		start = ticket.AuthTime
	}
	switch {
	case made.Sub(now).Abs() > clockSkewMax: // first, since a wrong clock of the broker fails the next checks, too
		return refuse(wrongClock, "the client has %s and the broker %s, and they may differ by %s", format(made), format(now), clockSkewMax)
	case start.Sub(now) > clockSkewMax:
		return refuse(wrongClock, "the ticket is valid from %s, and the broker has %s: check the clock of the KDC", format(start), format(now))
	case now.Sub(ticket.EndTime) > clockSkewMax:
		return refuse(invalidTicket, "it expired at %s", format(ticket.EndTime))
	case ticket.Flags.At(flags.Invalid) == 1:
		return refuse(invalidTicket, "it is postdated, and the KDC has not validated it")
	case len(ticket.Transited.Contents) > 0 && ticket.Flags.At(flags.TransitedPolicyChecked) == 0:
		// RFC 4120 2.7: a realm in between can claim any client. The broker does not know which to trust.
		return refuse(invalidTicket, "it came through other realms, and the KDC has not approved that path: see [capaths] in its krb5.conf")
	}
	return nil
}

// reply returns the AP-REP, which proves to the client that the broker could decrypt the ticket.
func reply(content messages.EncAPRepPart, key types.EncryptionKey) ([]byte, error) {
	plain, err := asn1.Marshal(content)
	if err != nil {
		return nil, err
	}
	sealed, err := crypto.GetEncryptedData(asn1tools.AddASNAppTag(plain, asnAppTag.EncAPRepPart), key, keyusage.AP_REP_ENCPART, 0)
	if err != nil {
		return nil, err
	}
	message, err := asn1.Marshal(messages.APRep{PVNO: iana.PVNO, MsgType: msgtype.KRB_AP_REP, EncPart: sealed})
	if err != nil {
		return nil, err
	}
	return frame(replyKind, asn1tools.AddASNAppTag(message, asnAppTag.APREP))
}

// offer tells the client that there is no security layer.
func (e *exchange) offer(said []byte) ([]byte, error) {
	if len(said) > 0 {
		return nil, errors.New("the answer to the AP-REP is not empty")
	}
	e.next = e.acceptChoice
	return fromBroker.wrap(e.key, e.sequence, []byte(noLayer))
}

// acceptChoice checks the client's last message: its security layer, and as who it wants to act.
func (e *exchange) acceptChoice(said []byte) ([]byte, error) {
	choice, err := fromClient.unwrap(e.key, said)
	if err != nil {
		return nil, err
	}
	if len(choice) < len(noLayer) || choice[0] != noLayer[0] {
		return nil, errors.New("the client requires a security layer of GSSAPI; use SASL_SSL instead")
	}
	// The id never changes who the client is. librdkafka sends none, Java the principal, and
	// kafka-python SERVICE@HOST.
	id := string(choice[len(noLayer):])
	withoutRealm, _, _ := strings.Cut(e.client, "@")
	service, host, _ := strings.Cut(id, "@")
	if !slices.Contains([]string{"", e.client, withoutRealm, e.principal.User()}, id) &&
		(service != e.acceptor.cfg.Service || !e.acceptor.keytab.Load().HasHost(host)) {
		return nil, refuse(unmapped, "the client wants to act as %.100q, and may only act as itself", id)
	}
	return nil, nil
}
