package forms

import (
	"cmp"
	"context"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/security/auth"
)

// SetUser creates a user or changes its password, for both SCRAM mechanisms.
func SetUser(ctx context.Context, client *kgo.Client, form url.Values) error {
	name, password := strings.TrimSpace(form.Get("user")), form.Get("password")
	if name == "" || password == "" || password != form.Get("repeated") {
		return InvalidError("Enter a name, and the same password twice.")
	}
	var set []kadm.UpsertSCRAM
	for _, m := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
		set = append(set, kadm.UpsertSCRAM{User: name, Mechanism: m, Iterations: auth.IterationsDefault, Password: password})
	}
	done, err := kadm.NewClient(client).AlterUserSCRAMs(ctx, nil, set)
	return cmp.Or(err, refused(done[name].Err, new(done[name].ErrMessage)))
}

// DeleteUser deletes all passwords of a user. Its ACLs stay.
func DeleteUser(ctx context.Context, client *kgo.Client, form url.Values) error {
	adm, name := kadm.NewClient(client), form.Get("user")
	users, err := adm.DescribeUserSCRAMs(ctx, name)
	if err = cmp.Or(err, refused(users[name].Err, new(users[name].ErrMessage))); err != nil {
		return err
	}
	var gone []kadm.DeleteSCRAM
	for _, c := range users[name].CredInfos {
		gone = append(gone, kadm.DeleteSCRAM{User: name, Mechanism: c.Mechanism})
	}
	done, err := adm.AlterUserSCRAMs(ctx, gone, nil)
	return cmp.Or(err, refused(done[name].Err, new(done[name].ErrMessage)))
}
