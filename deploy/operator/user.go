package main

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// scramIterations is what `tidewater user set` uses.
const scramIterations = 8192

// syncUsers applies the User resources, and removes the users whose resources are gone. A list of
// names stands in for finalizers, which would block the deletion of the operator's namespace.
func (s *session) syncUsers(ctx context.Context) (map[string]string, error) {
	var managed *stored[[]string]
	var reserved []string
	if s.unusable == nil {
		var loadErr, reservedErr error
		managed, loadErr = load[[]string](ctx, s.operator, s.admin.release.name+"-users")
		reserved, reservedErr = s.superUsers(ctx)
		s.unusable = errors.Join(loadErr, reservedErr)
	}
	named, err := syncAll(ctx, s, handlers[UserSpec]{
		allowed: func(name string) error {
			if slices.Contains(reserved, name) {
				return invalid("spec.name: %s is a super user, or a user of the brokers' file: choose another name", name)
			}
			return nil
		},
		exists: func(ctx context.Context, name string) (bool, error) {
			if slices.Contains(managed.value, name) {
				return false, nil // an earlier resource has made it, and it would be removed
			}
			return s.userExists(ctx, name)
		},
		apply: func(ctx context.Context, name string, r *User) error {
			return s.applyUser(ctx, name, r, managed, reserved)
		},
	})
	if named == nil || s.unusable != nil {
		return named, err
	}
	errs := []error{err}
	managed.value = slices.DeleteFunc(managed.value, func(name string) bool {
		if reserved := slices.Contains(reserved, name); reserved || named[name] != "" {
			return reserved
		}
		ctx, stop := context.WithTimeout(ctx, changeTimeout)
		defer stop()
		err := s.deleteUser(ctx, name)
		errs = append(errs, err)
		return err == nil
	})
	return named, errors.Join(append(errs, managed.save(ctx, s.operator))...)
}

// superUsers returns the names that no resource may own: the super users of a running broker and
// of the next rollout, and the users of the brokers' file.
func (s *session) superUsers(ctx context.Context) ([]string, error) {
	var settings map[string]string
	if err := s.admin.do(ctx, http.MethodGet, "/debug/settings", nil, &settings); err != nil {
		return nil, fmt.Errorf("read the super users: %w", err)
	}
	// The broker prints a list as a line of CSV in brackets. An empty list is no line.
	principals, _ := csv.NewReader(strings.NewReader(strings.TrimSuffix(strings.TrimPrefix(settings["super-users"], "["), "]"))).Read()
	switch planned := s.admin.release.values["settings"].(map[string]any)["super-users"].(type) {
	case string:
		principals = append(principals, strings.Split(planned, ",")...)
	case []any:
		for _, principal := range planned {
			principals = append(principals, fmt.Sprint(principal))
		}
	}
	names := []string{"admin", "ANONYMOUS"}
	for _, principal := range principals {
		names = append(names, strings.TrimPrefix(strings.TrimSpace(principal), "User:"))
	}
	for line := range strings.Lines(string(s.admin.secret["users"])) {
		name, _, _ := strings.Cut(line, ":")
		names = append(names, strings.TrimSpace(name))
	}
	return names, nil
}

// userExists reports whether a user has a password, an ACL or a quota.
func (s *session) userExists(ctx context.Context, name string) (bool, error) {
	logins, loginsErr := s.logins(ctx, name)
	acls, aclsErr := s.acls(ctx, "User:"+name)
	quotas, quotasErr := s.quotas(ctx, name)
	return len(logins)+len(acls)+len(quotas) > 0, cmp.Or(loginsErr, aclsErr, quotasErr)
}

func (s *session) logins(ctx context.Context, name string) ([]kadm.CredInfo, error) {
	users, err := s.kadm.DescribeUserSCRAMs(ctx, name)
	if user := users[name]; err != nil || user.Err != nil && !errors.Is(user.Err, kerr.ResourceNotFound) {
		return nil, answered(err, user.Err, user.ErrMessage)
	}
	return users[name].CredInfos, nil
}

func (s *session) quotas(ctx context.Context, name string) (all []kadm.ClientQuotaValue, err error) {
	described, err := s.kadm.DescribeClientQuotas(ctx, true, []kadm.DescribeClientQuotaComponent{{Type: "user", MatchName: &name}})
	for _, entity := range described {
		all = append(all, entity.Values...)
	}
	return all, err
}

func (s *session) applyUser(ctx context.Context, name string, r *User, managed *stored[[]string], reserved []string) error {
	acls, err := r.Spec.rules(reserved)
	if err != nil {
		return err
	}
	if !slices.Contains(managed.value, name) {
		managed.value = append(managed.value, name)
	}
	if err := managed.save(ctx, s.operator); err != nil {
		return err
	}
	// The login comes last, so that a new user never works without its denials and quotas, and so
	// that a missing Secret does not keep a right alive.
	if err := errors.Join(s.setACLs(ctx, "User:"+name, acls), s.setQuotas(ctx, name, r.Spec.Quotas)); err != nil {
		return err
	}
	var password, version string
	if from := r.Spec.Password; from != nil {
		secret, err := s.secret(ctx, from.Secret, from.Key)
		if err != nil {
			return invalid("spec.password: %v", err)
		}
		password = strings.TrimRight(string(secret.Data[from.Key]), "\r\n")
		// A restore may bring back an older password. The status has no hash of the password.
		version = fmt.Sprint(secret.UID, "/", secret.ResourceVersion, "/", from.Key, "/", s.view.Incarnation)
	}
	if err := s.setPassword(ctx, name, password, version != r.Status.PasswordVersion); err != nil {
		return err
	}
	r.Status.PasswordVersion = version
	return nil
}

func (s *session) deleteUser(ctx context.Context, name string) error {
	if err := s.setPassword(ctx, name, "", true); err != nil {
		return err
	}
	return errors.Join(s.setACLs(ctx, "User:"+name, nil), s.setQuotas(ctx, name, nil))
}

// setPassword sets a password if it has changed or is missing. An empty one removes the login. To
// set the same password again would end the user's sessions at the catalog.
func (s *session) setPassword(ctx context.Context, name, password string, changed bool) error {
	logins, err := s.logins(ctx, name)
	if err != nil {
		return err
	}
	var remove []kadm.DeleteSCRAM
	var set []kadm.UpsertSCRAM
	mechanisms := []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512}
	if password == "" {
		for _, login := range logins {
			remove = append(remove, kadm.DeleteSCRAM{User: name, Mechanism: login.Mechanism})
		}
	} else if changed || len(logins) < len(mechanisms) {
		for _, m := range mechanisms {
			set = append(set, kadm.UpsertSCRAM{User: name, Mechanism: m, Iterations: scramIterations, Password: password})
		}
	}
	if len(remove)+len(set) == 0 {
		return nil
	}
	altered, err := s.kadm.AlterUserSCRAMs(ctx, remove, set)
	return answered(err, altered[name].Err, altered[name].ErrMessage)
}

// setQuotas replaces the quotas of a user.
func (s *session) setQuotas(ctx context.Context, name string, want map[string]int64) error {
	quotas, err := s.quotas(ctx, name)
	if err != nil {
		return err
	}
	var changes []kadm.AlterClientQuotaOp
	missing := maps.Clone(want)
	for _, quota := range quotas {
		if value, named := want[quota.Key]; !named {
			changes = append(changes, kadm.AlterClientQuotaOp{Key: quota.Key, Remove: true})
		} else if float64(value) == quota.Value {
			delete(missing, quota.Key)
		}
	}
	for key, value := range missing {
		changes = append(changes, kadm.AlterClientQuotaOp{Key: key, Value: float64(value)})
	}
	if len(changes) == 0 {
		return nil
	}
	altered, err := s.kadm.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{Entity: kadm.ClientQuotaEntity{{Type: "user", Name: &name}}, Ops: changes}})
	for _, result := range altered {
		if result.Err != nil {
			return answered(err, result.Err, result.ErrMessage)
		}
	}
	return err
}
