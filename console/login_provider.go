package console

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"

	"tidewater/broker/access"
	"tidewater/console/internal/oidc"
	"tidewater/console/session"
	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/loglimit"
	"tidewater/security/auth"
)

const (
	providerPath = "/login/oidc"
	// CallbackPath is the page to which the OpenID provider sends the browser after a login.
	CallbackPath = providerPath + "/callback"
	// exchangesMax limits the logins that wait for the provider. Addresses share it fairly.
	exchangesMax = 8
)

// providerLink returns the link that begins a login at the provider. It is a link, because the
// Content-Security-Policy stops a form that leads to another site. It names the console's own URL,
// because the provider sends the browser there, and the ticket's cookie must be of that host.
func (v *pageRequest) providerLink(next string) *link {
	cfg := &v.console.cfg
	if cfg.Provider == nil {
		return nil
	}
	return &link{Text: cfg.Provider.Host(), URL: cfg.URL + providerPath + "?next=" + url.QueryEscape(next)}
}

// beginProviderLogin sends the browser to the provider. Another site can link here, but the person
// then logs in with their own account.
func beginProviderLogin(v *pageRequest) error {
	next := session.LocalPath(v.r.URL.Query().Get("next"))
	if v.admitted {
		return v.redirect(next)
	}
	ticket, address, err := v.console.cfg.Provider.Begin(next)
	if err != nil {
		return v.providerLoginFailed(next, "", err)
	}
	v.setCookie(v.ticketName(), ticket, int(oidc.TicketLifetime.Seconds()))
	return v.redirect(address)
}

// finishProviderLogin takes the provider's answer, and begins a session.
func finishProviderLogin(v *pageRequest) error {
	provider, answer := v.console.cfg.Provider, v.r.URL.Query()
	var ticket string
	if cookie, err := v.r.Cookie(v.ticketName()); err == nil {
		ticket = cookie.Value
	}
	next, err := provider.Next(ticket, answer)
	if next = session.LocalPath(next); err != nil {
		// A forged answer changes nothing: it ends neither a session nor a login in progress.
		if v.admitted {
			return v.redirect(next)
		}
		return v.providerLoginFailed(next, "", err)
	}
	v.setCookie(v.ticketName(), "", -1)

	// Strangers get this far with any code, so their requests to the provider are limited.
	var share fair.Share
	v.console.exchanges.Join(&share, fair.Client{Address: v.from})
	defer share.Leave()
	ctx, stop := context.WithTimeout(v.ctx, turnTimeout)
	defer stop()
	if n, _ := share.Take(ctx, 1, 1); n == 0 {
		return refuse(http.StatusTooManyRequests, "Too many logins are waiting for the OpenID provider. Try again in a moment.")
	}
	grant, err := provider.Finish(v.ctx, ticket, answer)
	if err != nil {
		return v.providerLoginFailed(next, "", err)
	}
	login, err := grant.Login(v.ctx)
	if err != nil {
		return v.providerLoginFailed(next, "", err)
	}
	user := login.Principal.User()
	if err := v.checkProviderUser(login); err != nil {
		return v.providerLoginFailed(next, user, err)
	}
	if v.session != nil {
		v.console.sessions.End(v.session)
	}
	v.setCookie(v.cookieName(), v.console.sessions.Begin(user, session.Digest{}, grant), int(session.Lifetime.Seconds()))
	return v.redirect(next)
}

// checkProviderUser decides whether a person who has logged in at the provider may use the console.
func (v *pageRequest) checkProviderUser(login *auth.Login) error {
	who, name := login.Client(v.from.String()), loglimit.Cut(string(login.Principal))
	// At some providers people choose their names, and one could choose that of an administrator.
	if _, local := v.cluster.Stamp(who.Principal.User()); local || who.Principal == auth.Anonymous {
		return refuse(http.StatusForbidden, "The provider calls you %s, but that name belongs to a user of the cluster. "+
			"Log in with its password, or have an administrator delete that user.", name)
	}
	// A provider such as Google confirms everybody in the world. They must not get the rights of
	// User:* or of allow-without-acl.
	if !v.cluster.Authorizer.Names(&who) {
		groups := "You have no groups."
		if len(who.Groups) > 0 {
			groups = fmt.Sprintf("Your groups are %s.", loglimit.Cut(strings.Join(who.Groups, ", ")))
		}
		return refuse(http.StatusForbidden, "You are %s, and have no role or ACL in this cluster. %s "+
			"An administrator can add you or a group with 'tidewater role add-member'.", name, groups)
	}
	return nil
}

// providerLoginFailed logs a failed login, and shows the login page with the reason.
func (v *pageRequest) providerLoginFailed(next, user string, err error) error {
	v.cluster.Logins.Attempts.Failed("console", user, v.from, err)
	p := page{Title: "Log in", Status: http.StatusForbidden, Data: v.loginForm(next)}
	switch r := (*refusal)(nil); {
	case errors.As(err, &r):
		p.Error = r.text
	case errors.Is(err, oidc.ErrTicket):
		p.Error = "This login took too long, or it began in another browser or at another broker. Log in again."
	case errors.Is(err, oidc.ErrRefused):
		p.Error = "The OpenID provider refused the login. Try again, or ask its administrator. The broker's log has the provider's reason."
	case errors.Is(err, auth.ErrDenied):
		p.Error = "The broker does not accept the OpenID provider's token. An administrator finds the reason in the broker's log."
	default:
		p.Status, p.Error = http.StatusBadGateway, "The request to the OpenID provider failed. "+
			"Try again. An administrator finds the reason in the broker's log."
	}
	return v.render("login", p)
}

// ticketName is the name of the cookie of a login in progress.
func (v *pageRequest) ticketName() string {
	return fmt.Sprintf("tidewater_login_%d", v.console.cfg.Node)
}

// TokenProvider returns an oidc.Config.NewProvider whose providers write to log.
func TokenProvider(log *slog.Logger) func(auth.TokenRules) *access.Provider {
	return func(rules auth.TokenRules) *access.Provider {
		return access.NewProvider("console-oidc-issuer", rules, log)
	}
}
