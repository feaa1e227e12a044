package console

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"tidewater/broker/admin"
	"tidewater/console/session"
	"tidewater/security/auth"
)

// loginForm is the data of the login page.
type loginForm struct {
	ByToken bool
	User    string
	Next    string // the page to show after the login
	// Provider begins a login at the OpenID provider; nil if there is none.
	Provider *link
	// ProviderLogout is the provider's page for a logout, for a person who has just logged out here.
	ProviderLogout string
}

func (v *pageRequest) loginForm(next string) loginForm {
	next = session.LocalPath(next)
	return loginForm{ByToken: v.console.cfg.Login == TokenLogin, Next: next, Provider: v.providerLink(next)}
}

func loginPage(v *pageRequest) error {
	form := v.loginForm(v.r.URL.Query().Get("next"))
	if v.admitted {
		return v.redirect(form.Next)
	}
	if form.Provider != nil && v.r.URL.Query().Has("left") {
		form.ProviderLogout = v.console.cfg.Provider.LogoutURL()
	}
	return v.render("login", page{Title: "Log in", Data: form})
}

func logIn(v *pageRequest) error {
	form := v.loginForm(v.r.PostForm.Get("next"))
	if v.admitted {
		return v.redirect(form.Next)
	}
	if !form.ByToken {
		form.User = v.r.PostForm.Get("user")
	}
	// The stamp is read before the check. If the password changes in between, the session is invalid.
	stamp, _ := v.stamp(form.User)
	if err := v.checkPassword(form.User, v.r.PostForm.Get("password")); err != nil {
		v.cluster.Logins.Attempts.Failed("console", form.User, v.from, err)
		p := page{Title: "Log in", Status: http.StatusForbidden, Error: "The user name or the password is wrong.", Data: form}
		switch {
		case errors.Is(err, auth.ErrTooManyFailures):
			p.Status, p.Error = http.StatusTooManyRequests, "Too many logins from your address have failed. Try again in a few seconds."
		case form.ByToken:
			p.Error = "The token does not match the broker's admin-token-file."
		}
		return v.render("login", p)
	}
	v.setCookie(v.cookieName(), v.console.sessions.Begin(form.User, stamp, nil), int(session.Lifetime.Seconds()))
	return v.redirect(form.Next)
}

// checkPassword checks a user's password, or the admin token. Wrong passwords count toward the same
// limit as at the Kafka port. A token is too long to be guessed.
func (v *pageRequest) checkPassword(user, password string) error {
	if v.console.cfg.Login == TokenLogin {
		if want, ok := v.stamp(""); !ok || want != sha256.Sum256([]byte(strings.TrimSpace(password))) {
			return auth.ErrDenied
		}
		return nil
	}
	if user == "" {
		return auth.ErrDenied
	}
	_, err := v.cluster.Logins.Password(user, password, v.from)
	return err
}

// stamp returns the hash of a user's credentials or of the admin token, and false if there are
// none.
func (v *pageRequest) stamp(user string) (session.Digest, bool) {
	if v.console.cfg.Login == TokenLogin {
		token, err := admin.ReadToken(v.console.cfg.TokenFile)
		return sha256.Sum256([]byte(token)), err == nil
	}
	stamp, ok := v.cluster.Stamp(user)
	return sha256.Sum256(stamp), ok
}

func logOut(v *pageRequest) error {
	if v.session != nil {
		v.console.sessions.End(v.session)
		v.setCookie(v.cookieName(), "", -1)
		if v.session.Grant != nil {
			return v.redirect("/login?left")
		}
	}
	return v.redirect("/login")
}

// findSession returns the visitor's session and groups. It returns nil if there is no session, if
// the user was deleted or got another password, or if the provider no longer confirms the login.
func (v *pageRequest) findSession() (s *session.Session, groups []string) {
	cookie, err := v.r.Cookie(v.cookieName())
	if err != nil {
		return nil, nil
	}
	if s = v.console.sessions.Find(cookie.Value); s == nil {
		return nil, nil
	}
	if s.Grant != nil {
		login, err := s.Grant.Login(v.ctx)
		if err == nil {
			// A person who has lost the last role must not keep the rights of User:*.
			err = v.checkProviderUser(login)
		}
		if err == nil {
			return s, login.Groups
		}
		v.console.cfg.Lines.Info(v.from, "console session ended", "user", s.User, "reason", err)
	} else if stamp, ok := v.stamp(s.User); ok && stamp == s.Stamp {
		return s, nil
	}
	v.console.sessions.End(s)
	return nil, nil
}

// cookieName differs between brokers, because browsers send a host's cookies to all of its ports.
func (v *pageRequest) cookieName() string {
	return fmt.Sprintf("tidewater_session_%d", v.console.cfg.Node)
}

func (v *pageRequest) setCookie(name, value string, seconds int) {
	// The origin or console-url shows that a proxy in front of the broker uses TLS.
	secure := v.r.TLS != nil || strings.HasPrefix(v.r.Header.Get("Origin"), "https://") ||
		strings.HasPrefix(v.r.URL.Path, providerPath) && strings.HasPrefix(v.console.cfg.URL, "https://")
	http.SetCookie(v.w, &http.Cookie{Name: name, Value: value, Path: "/", MaxAge: seconds, HttpOnly: true, Secure: secure, SameSite: http.SameSiteLaxMode})
}
