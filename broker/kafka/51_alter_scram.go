package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

// AlterUserScramCredentials (key 51): v0.
//
// Behaviour decided:
//   - The client salts the password; what is kept can check it and not say it.
//   - There is one answer for each user. If anything about a user is wrong nothing
//     of it is changed; what is right about the others is, in one change.
//   - A login lasts as long as its connection or session: who is removed keeps
//     what is open (sasl-session bounds it).
func (s *Server) alterSCRAM(ctx context.Context, r *request, m *kmsg.AlterUserSCRAMCredentialsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.AlterUserSCRAMCredentialsResponse)
	ctx, cancel := context.WithTimeout(ctx, adminTimeoutDefault)
	defer cancel()
	w := scramAlterations{errs: map[string]error{}, seen: map[string]bool{}}
	denied := r.needCluster(auth.Alter)
	for _, d := range m.Deletions {
		mechanism, err := scramMechanism(d.Mechanism)
		if _, known := s.cfg.View().Credential(d.Name, mechanism); err == nil && !known {
			err = refuse(kerr.ResourceNotFound, fmt.Sprintf("user %q has no credential for %s", d.Name, mechanism))
		}
		w.add(&w.remove, &cluster.UserCredential{User: d.Name, Credential: auth.Credential{Mechanism: mechanism}}, denied, err)
	}
	for _, u := range m.Upsertions {
		mechanism, err := scramMechanism(u.Mechanism)
		c := auth.Credential{Mechanism: mechanism}
		if err == nil {
			c = auth.SaltedCredential(mechanism, u.Salt, u.SaltedPassword, int(u.Iterations))
			if bad := c.Validate(); bad != nil || u.Name == "" || len(u.SaltedPassword) != len(c.StoredKey) {
				err = refuse(kerr.UnacceptableCredential,
					fmt.Sprintf("credential of user %q: want a name, a salted password of %d bytes, and %d to %d iterations",
						u.Name, len(c.StoredKey), auth.IterationsMin, auth.IterationsMax))
			}
		}
		w.add(&w.set, &cluster.UserCredential{User: u.Name, Credential: c}, denied, err)
	}
	if denied == nil {
		w.refuseFileUsers(s.cfg.Listeners)
	}
	set, remove := w.good(w.set), w.good(w.remove)
	var failed error
	if len(set)+len(remove) > 0 {
		failed = s.cfg.Cluster.AlterCredentials(ctx, set, remove)
	}
	for _, user := range w.users {
		err := w.errs[user]
		if err == nil {
			err = failed
		}
		one := kmsg.AlterUserSCRAMCredentialsResponseResult{User: user}
		one.ErrorCode, one.ErrorMessage = s.message(r, err)
		resp.Results = append(resp.Results, one)
	}
	return resp
}

// scramAlterations are what a request wants of users, and what is wrong with it.
type scramAlterations struct {
	users       []string // in the order of the request
	errs        map[string]error
	seen        map[string]bool // user and mechanism
	set, remove []*cluster.UserCredential
}

func (w *scramAlterations) add(list *[]*cluster.UserCredential, u *cluster.UserCredential, errs ...error) {
	if _, known := w.errs[u.User]; !known {
		w.users, w.errs[u.User] = append(w.users, u.User), nil
	}
	key := string(u.Mechanism) + " " + u.User
	if w.seen[key] {
		errs = append(errs, refuse(kerr.DuplicateResource, fmt.Sprintf("user %q is in the request more than once", u.User)))
	}
	w.seen[key] = true
	for _, err := range errs {
		if w.errs[u.User] == nil {
			w.errs[u.User] = err
		}
	}
	*list = append(*list, u)
}

// refuseFileUsers refuses the users of this broker's file. A login searches the file first, so a
// change would have no effect.
func (w *scramAlterations) refuseFileUsers(listeners []Listener) {
	for _, l := range listeners {
		if l.Logins == nil || l.Logins.FileUsers == nil {
			continue
		}
		for _, user := range l.Logins.FileUsers() {
			if _, named := w.errs[user]; named {
				w.errs[user] = refuse(kerr.InvalidRequest,
					fmt.Sprintf("user %q is in sasl-users-file: change or remove its line in that file on each broker; no restart is needed", user))
			}
		}
	}
}

// good returns the entries of list whose users have no error.
func (w *scramAlterations) good(list []*cluster.UserCredential) (out []*cluster.UserCredential) {
	for _, u := range list {
		if w.errs[u.User] == nil {
			out = append(out, u)
		}
	}
	return out
}
