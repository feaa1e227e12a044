package oidc

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"

	"tidewater/security/auth"
)

// refreshBytesMax limits a refresh token, which a session keeps. A longer one is not used.
const refreshBytesMax = 8 << 10

// ErrExpired means that the ID token has expired, and there is no refresh token.
var ErrExpired = errors.New("the ID token has expired")

// Grant is the provider's confirmation of one person's login.
type Grant struct {
	client  *Client
	subject string

	// mu is held while the provider renews the token, on purpose: the other requests of the person
	// need the result, and a refresh token may be valid only once.
	mu      sync.Mutex
	login   *auth.Login
	refresh string // empty if there is none, or it has failed
}

// Login returns the person and the groups. After the ID token has expired, it asks the provider for
// a new one. So if the provider disables a person or changes the groups, the old rights last no
// longer than a token. After an error, the grant has ended.
func (g *Grant) Login(ctx context.Context) (*auth.Login, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.client
	if c.cfg.Now().Before(g.login.Until) {
		return g.login, nil
	}
	refresh := g.refresh
	if g.refresh = ""; refresh == "" {
		return nil, ErrExpired
	}
	config, err := c.config()
	if err != nil {
		return nil, err
	}
	// The request continues if the browser goes away, since its answer may replace the refresh token.
	ctx = context.WithValue(context.WithoutCancel(ctx), oauth2.HTTPClient, c.http)
	tokens, err := config.TokenSource(ctx, &oauth2.Token{RefreshToken: refresh}).Token()
	if err != nil {
		return nil, tokenError(err)
	}
	login, claims, err := c.verify(tokens)
	if err != nil {
		return nil, err
	}
	if claims.Subject != g.subject || login.Principal != g.login.Principal {
		return nil, fmt.Errorf("%w: the renewed ID token is for another user", auth.ErrDenied)
	}
	g.login, g.refresh = login, refreshToken(tokens)
	return login, nil
}

func refreshToken(tokens *oauth2.Token) string {
	if len(tokens.RefreshToken) > refreshBytesMax {
		return ""
	}
	return tokens.RefreshToken
}

// idClaims are the claims that an ID token has in addition to those of an access token.
type idClaims struct {
	Subject string `json:"sub"`
	Nonce   string `json:"nonce"`
	// Party is the client that has requested the token.
	Party    string       `json:"azp"`
	Audience jwt.Audience `json:"aud"`
	// EmailVerified is a boolean, but some providers send a string.
	EmailVerified any `json:"email_verified"`
}

// verify checks the ID token in a response as OpenID Connect Core 3.1.3.7 requires, except for the
// nonce.
func (c *Client) verify(tokens *oauth2.Token) (*auth.Login, *idClaims, error) {
	token, _ := tokens.Extra("id_token").(string)
	if token == "" {
		return nil, nil, fmt.Errorf("%w: the provider's response has no ID token", auth.ErrDenied)
	}
	// Check verifies signature, issuer, audience and expiry.
	login, err := c.provider.Check(token)
	if err != nil {
		return nil, nil, err
	}
	claims := &idClaims{}
	parsed, err := jwt.ParseSigned(token, auth.TokenAlgorithms)
	if err == nil {
		err = parsed.UnsafeClaimsWithoutVerification(claims) // Check has verified the same bytes
	}
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("%w: %w", auth.ErrDenied, err)
	case claims.Party != c.cfg.ClientID && (claims.Party != "" || len(claims.Audience) > 1):
		return nil, nil, fmt.Errorf("%w: the ID token was issued to another client", auth.ErrDenied)
	case c.cfg.Claim == "email" && claims.EmailVerified != true && claims.EmailVerified != "true":
		// At many providers, people can enter any address.
		return nil, nil, fmt.Errorf("%w: the provider has not verified the email address; verify it there, or set console-oidc-claim to another claim",
			auth.ErrDenied)
	}
	return login, claims, nil
}
