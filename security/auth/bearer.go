package auth

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// OAuthBearer is the mechanism OAUTHBEARER (RFC 7628): a token that an OpenID
// provider has signed.
const OAuthBearer Mechanism = "OAUTHBEARER"

// TokenRules say which tokens are valid.
type TokenRules struct {
	Issuer   string
	Audience string // empty: any
	// Claim names the user; "sub" if empty.
	Claim string
	// GroupsClaim lists the user's groups; empty ignores groups.
	GroupsClaim string
}

// TokenAlgorithms are the algorithms with a public key. With a shared secret, every broker could
// sign tokens.
var TokenAlgorithms = []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256,
	jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA}

// ErrUnknownKey: a token was signed with an unknown key. The provider may have new ones.
var ErrUnknownKey = errors.New("token is signed with an unknown key")

// tokenLeeway is how far the provider's clock may differ.
const tokenLeeway = 30 * time.Second

const (
	// tokenBytesMax limits a token, whose header is decoded before its signature is checked. One with
	// groupsBytesMax of groups has about 25 KiB.
	tokenBytesMax = 64 << 10
	// headerContainersMax limits the objects and arrays in a token's header, and so their nesting. A
	// header with certificates has two.
	headerContainersMax = 32
	// reasonBytesMax limits the error that an exchange keeps, which can quote the token's header.
	reasonBytesMax = 512
)

// ParseToken decodes the header of a signed token from a client. It checks no signature. Each error
// wraps ErrDenied.
func ParseToken(token string, algorithms ...jose.SignatureAlgorithm) (*jwt.JSONWebToken, error) {
	if len(token) > tokenBytesMax {
		return nil, fmt.Errorf("%w: the token has more than %d bytes: let the provider list fewer claims", ErrDenied, tokenBytesMax)
	}
	// The library recurses for each level of the header, which takes about 400 bytes of stack.
	encoded, _, _ := strings.Cut(token, ".")
	header, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil {
		return nil, fmt.Errorf("%w: the token's header: %w", ErrDenied, err)
	}
	if bytes.Count(header, []byte("{"))+bytes.Count(header, []byte("[")) > headerContainersMax {
		return nil, fmt.Errorf("%w: the token's header has more than %d objects and arrays", ErrDenied, headerContainersMax)
	}
	// It also validates a private key in the header, in a time that grows with the cube of its size.
	var members struct{ JWK json.RawMessage }
	if json.Unmarshal(header, &members) != nil || members.JWK != nil {
		return nil, fmt.Errorf("%w: the token's header is no JSON object, or has a key of its own (jwk)", ErrDenied)
	}
	parsed, err := jwt.ParseSigned(token, algorithms)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return parsed, nil
}

// Check returns the user of a token, and until when it is valid.
func (r *TokenRules) Check(token string, keys *jose.JSONWebKeySet, now time.Time) (*Login, error) {
	parsed, err := ParseToken(token, TokenAlgorithms...)
	if err != nil {
		return nil, err
	}
	found := keys.Key(parsed.Headers[0].KeyID)
	if len(found) == 0 {
		return nil, fmt.Errorf("%w: %q", ErrUnknownKey, parsed.Headers[0].KeyID)
	}
	var claims jwt.Claims
	all := map[string]any{}
	if err := parsed.Claims(found[0].Key, &claims, &all); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDenied, err)
	}
	want := jwt.Expected{Issuer: r.Issuer, Time: now}
	if r.Audience != "" {
		want.AnyAudience = jwt.Audience{r.Audience}
	}
	if err := claims.ValidateWithLeeway(want, tokenLeeway); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDenied, err)
	}
	name := r.Claim
	if name == "" {
		name = "sub"
	}
	user, _ := all[name].(string)
	if user == "" || claims.Expiry == nil {
		return nil, fmt.Errorf("%w: the token has no %s or no expiry", ErrDenied, name)
	}
	// At many providers, people can enter any address. Many access tokens lack this claim.
	if verified, said := all["email_verified"]; name == "email" && said && verified != true && verified != "true" {
		return nil, fmt.Errorf("%w: the provider has not verified the email address; verify it there, or name users by another claim", ErrDenied)
	}
	login := &Login{Principal: UserPrincipal(user), Until: claims.Expiry.Time()}
	if r.GroupsClaim != "" {
		if login.Groups, err = groupsOf(all, r.GroupsClaim); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDenied, err)
		}
	}
	return login, nil
}

// bearer is the server's side of OAUTHBEARER. If a token is refused, the client gets the error in a
// step of its own, and acknowledges it before the exchange fails.
type bearer struct {
	check   func(token string) (*Login, error)
	refused error
}

// User implements Exchange.
func (b *bearer) User() string { return "" }

// Step implements Exchange.
func (b *bearer) Step(said []byte) ([]byte, *Login, error) {
	if b.refused != nil {
		return nil, nil, b.refused
	}
	token, err := bearerToken(string(said))
	if err != nil {
		return nil, nil, err
	}
	login, err := b.check(token)
	if err == nil {
		return nil, login, nil
	}
	if !errors.Is(err, ErrDenied) {
		return nil, nil, err
	}
	b.refused = err
	if reason := err.Error(); len(reason) > reasonBytesMax {
		b.refused = fmt.Errorf("%w: %s", ErrDenied, reason[:reasonBytesMax])
	}
	answer, _ := json.Marshal(map[string]string{"status": "invalid_token"}) // only strings, so it never fails
	return answer, nil, nil
}

// bearerToken finds the token in a client's first message:
//
//	n,a=USER,^Aauth=Bearer TOKEN^A^A
func bearerToken(said string) (string, error) {
	header, rest, ok := strings.Cut(said, "\x01")
	if !ok || !strings.HasPrefix(header, "n,") {
		return "", fmt.Errorf("%w: invalid OAUTHBEARER message", ErrDenied)
	}
	for pair := range strings.SplitSeq(rest, "\x01") {
		if value, ok := strings.CutPrefix(pair, "auth="); ok {
			if kind, token, _ := strings.Cut(value, " "); strings.EqualFold(kind, "Bearer") && token != "" {
				return strings.TrimSpace(token), nil
			}
		}
	}
	return "", fmt.Errorf("%w: the OAUTHBEARER message has no token", ErrDenied)
}
