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
)

const (
	// scramIterations is what `tidewater user set` uses.
	scramIterations = 8192
	// userChangesMax limits the new or changed Users of a pass, and so the wait of a removal.
	userChangesMax = 20
)

// syncUsers applies the User resources, and removes the users whose resources are gone. A list of
// names stands in for finalizers, which would block the deletion of the operator's namespace.
func (s *session) syncUsers(ctx context.Context) (resources int, err error) {
	var managed *configMapValue[[]string]
	var removeErr error
	resources, err = syncAll(ctx, s, handlers[UserSpec]{
		changesMax: userChangesMax,
		begin: func(ctx context.Context, names []string) (err error) {
			if managed, err = load[[]string](ctx, s.operator, s.admin.release.name+"-users"); err != nil || len(names)+len(managed.value) == 0 {
				return err
			}
			if err = s.readAccess(ctx); err == nil {
				removeErr = s.removeUsers(ctx, managed, names)
			}
			return err
		},
		allowed: func(name string) error {
			if slices.Contains(s.access.reserved, name) {
				return invalid("spec.name: %s is a super user, or a user of the brokers' file: choose another name", name)
			}
			return nil
		},
		exists: func(_ context.Context, name string) (bool, error) {
			has := len(s.access.logins[name].CredInfos)+len(s.access.acls["User:"+name])+len(s.access.quotas[name]) > 0
			return has && !slices.Contains(managed.value, name), nil // else an earlier resource has made it
		},
		apply: func(ctx context.Context, name string, r *User) error { return s.applyUser(ctx, name, r, managed) },
	})
	return resources, errors.Join(err, removeErr)
}

// removeUsers removes the managed users that no resource names. It also removes those that could
// become super users without permission, whatever their resources say. If one of these is valid,
// the same pass creates its user again.
func (s *session) removeUsers(ctx context.Context, managed *configMapValue[[]string], names []string) error {
	var errs []error
	managed.value = slices.DeleteFunc(managed.value, func(name string) bool {
		if slices.Contains(s.access.reserved, name) {
			return true
		}
		if slices.Contains(names, name) && s.checkRights(name, s.access.acls["User:"+name]) == nil {
			return false
		}
		err := s.deleteUser(ctx, name)
		errs = append(errs, err)
		return err == nil
	})
	return errors.Join(append(errs, managed.save(ctx, s.operator))...)
}

// checkRights refuses ACLs with which a user could become a super user, unless the Cluster allows
// that for this user.
func (s *session) checkRights(name string, acls map[rule]bool) error {
	if how := s.access.escalation(name, acls); how != "" && !slices.Contains(s.administrators, name) {
		return blocked("NotAllowed", "with %s, the user would be an administrator: remove that, or add %s to spec.administrators of the Cluster", how, name)
	}
	return nil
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

func (s *session) applyUser(ctx context.Context, name string, r *User, managed *configMapValue[[]string]) error {
	acls, err := r.Spec.rules(s.access.reserved)
	if err = cmp.Or(err, s.checkRights(name, acls)); err != nil {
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
	if err := errors.Join(s.setPassword(ctx, name, "", true), s.setACLs(ctx, "User:"+name, nil), s.setQuotas(ctx, name, nil)); err != nil {
		return err
	}
	delete(s.access.logins, name)
	delete(s.access.acls, "User:"+name)
	delete(s.access.quotas, name)
	return nil
}

// setPassword sets a password if it has changed or is missing. An empty one removes the login. To
// set the same password again would end the user's sessions at the catalog.
func (s *session) setPassword(ctx context.Context, name, password string, changed bool) error {
	logins := s.access.logins[name].CredInfos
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
	var changes []kadm.AlterClientQuotaOp
	missing := maps.Clone(want)
	for _, quota := range s.access.quotas[name] {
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
