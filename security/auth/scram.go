package auth

import (
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
)

// scram is the server's side of SCRAM (RFC 5802, RFC 7677), without channel
// binding, which Kafka does not have.
//
//	client  n,,n=USER,r=NONCE
//	server  r=NONCE+OURS,s=SALT,i=ITERATIONS
//	client  c=biws,r=NONCE+OURS,p=PROOF
//	server  v=SIGNATURE
//
// With ",tokenauth=true" behind the first message USER is the id of a delegation
// token.
type scram struct {
	logins     *Logins
	from       netip.Addr
	user       string
	mechanism  Mechanism
	credential Credential
	login      *Login // of who knows the password; nil lets nobody in
	header     string // of the client's first message, which its last repeats
	nonce      string // the client's and ours
	theirs     string // the client's part of it
	signed     string // what has been said, as both sides sign it
	over       bool
}

// nonceBytes is our part of a nonce, before it is written as text.
const nonceBytes = 24

// scramBytesMax limits a client's message. A connection keeps up to three copies of the first one,
// outside all pools. Real messages have about 100 bytes and the user's name.
const scramBytesMax = 4 << 10

// User implements Exchange.
func (s *scram) User() string { return s.user }

// Step implements Exchange.
func (s *scram) Step(said []byte) (answer []byte, login *Login, err error) {
	switch {
	case s.over:
		return nil, nil, fmt.Errorf("%w: the SCRAM exchange has ended", ErrDenied)
	case len(said) > scramBytesMax:
		s.over = true
		return nil, nil, fmt.Errorf("%w: the SCRAM message has more than %d bytes: use a shorter name or nonce", ErrDenied, scramBytesMax)
	case s.nonce == "":
		answer, err = s.first(string(said))
	default:
		answer, err = s.last(string(said))
		if s.over = true; err == nil {
			login = s.login
		} else {
			// To check a proof is cheap, so one is checked however many have failed: the right one always
			// works. The failure counts, since it makes the next answers slower.
			s.logins.Attempts.fail(s.user, s.from, 1)
		}
	}
	return answer, login, err
}

func (s *scram) first(said string) ([]byte, error) {
	fault := fmt.Errorf("%w: invalid first SCRAM message", ErrDenied)
	parts := strings.SplitN(said, ",", 3)
	if len(parts) != 3 || parts[0] != "n" && parts[0] != "y" {
		return nil, fault
	}
	s.header = parts[0] + "," + parts[1] + ","
	fields := strings.Split(parts[2], ",")
	if len(fields) < 2 {
		return nil, fault
	}
	name, named := strings.CutPrefix(fields[0], "n=")
	nonce, once := strings.CutPrefix(fields[1], "r=")
	if !named || !once || nonce == "" {
		return nil, fault
	}
	user, ok := saslName(name)
	s.user = user
	if as := strings.TrimPrefix(parts[1], "a="); !ok || parts[1] != "" && as != name {
		return nil, fmt.Errorf("%w: the authorization id must be empty or the user's own name", ErrDenied)
	}
	ours := make([]byte, nonceBytes)
	if _, err := io.ReadFull(s.logins.Random, ours); err != nil {
		return nil, fmt.Errorf("draw nonce: %w", err)
	}
	if slices.Contains(fields[2:], "tokenauth=true") {
		s.credential, s.login = s.logins.delegated(user, s.mechanism)
	} else {
		s.login = s.logins.byPassword(user)
		s.credential = s.logins.credential(user, s.mechanism)
	}
	s.theirs, s.nonce = nonce, nonce+base64.RawStdEncoding.EncodeToString(ours)
	answer := fmt.Sprintf("r=%s,s=%s,i=%d", s.nonce, base64.StdEncoding.EncodeToString(s.credential.Salt), s.credential.Iterations)
	s.signed = parts[2] + "," + answer
	return []byte(answer), nil
}

func (s *scram) last(said string) ([]byte, error) {
	bare, proof, ok := strings.Cut(said, ",p=")
	fields := strings.Split(bare, ",")
	// Older versions of librdkafka repeat their own part of the nonce. The proof still covers ours.
	nonces := []string{"r=" + s.nonce, "r=" + s.theirs + s.nonce}
	if !ok || len(fields) < 2 || fields[0] != "c="+base64.StdEncoding.EncodeToString([]byte(s.header)) || !slices.Contains(nonces, fields[1]) {
		return nil, fmt.Errorf("%w: the last SCRAM message does not match this exchange", ErrDenied)
	}
	given, err := base64.StdEncoding.DecodeString(proof)
	if err != nil || len(given) != len(s.credential.StoredKey) {
		return nil, ErrDenied
	}
	s.signed += "," + bare
	// The proof is the client's key, hidden by a signature that both can make.
	client := make([]byte, len(given))
	subtle.XORBytes(client, given, s.mechanism.sign(s.credential.StoredKey, s.signed))
	sum := s.mechanism.hash()()
	sum.Write(client)
	if subtle.ConstantTimeCompare(sum.Sum(nil), s.credential.StoredKey) != 1 || s.login == nil {
		return nil, ErrDenied
	}
	return []byte("v=" + base64.StdEncoding.EncodeToString(s.mechanism.sign(s.credential.ServerKey, s.signed))), nil
}

// saslName reads a user's name, in which a comma is =2C and an equals sign =3D.
func saslName(text string) (string, bool) {
	if text == "" || strings.Contains(strings.ReplaceAll(strings.ReplaceAll(text, "=2C", ""), "=3D", ""), "=") {
		return "", false
	}
	return strings.ReplaceAll(strings.ReplaceAll(text, "=2C", ","), "=3D", "="), true
}
