package forms

import (
	"cmp"
	"context"
	"net/url"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// SetQuota sets one quota. The name <default> stands for each user, client or address.
func SetQuota(ctx context.Context, client *kgo.Client, form url.Values) error {
	var entity kadm.ClientQuotaEntity
	for _, kind := range []string{"user", "client-id", "ip"} {
		if name := strings.TrimSpace(form.Get(kind)); name == "<default>" {
			entity = append(entity, kadm.ClientQuotaEntityComponent{Type: kind})
		} else if name != "" {
			entity = append(entity, kadm.ClientQuotaEntityComponent{Type: kind, Name: &name})
		}
	}
	limit, err := strconv.ParseFloat(form.Get("limit"), 64)
	if err != nil {
		return InvalidError("Enter the limit as a number without a unit.")
	}
	return alterQuota(ctx, client, entity, kadm.AlterClientQuotaOp{Key: form.Get("quota"), Value: limit})
}

// DeleteQuota removes one quota. Each field "entity" is TYPE=NAME, or only TYPE for the default.
func DeleteQuota(ctx context.Context, client *kgo.Client, form url.Values) error {
	var entity kadm.ClientQuotaEntity
	for _, text := range form["entity"] {
		kind, name, named := strings.Cut(text, "=")
		part := kadm.ClientQuotaEntityComponent{Type: kind}
		if named {
			part.Name = &name
		}
		entity = append(entity, part)
	}
	return alterQuota(ctx, client, entity, kadm.AlterClientQuotaOp{Key: form.Get("quota"), Remove: true})
}

func alterQuota(ctx context.Context, client *kgo.Client, entity kadm.ClientQuotaEntity, op kadm.AlterClientQuotaOp) error {
	if len(entity) == 0 {
		return InvalidError("Enter a user, a client ID, both, or an IP address.")
	}
	done, err := kadm.NewClient(client).AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{Entity: entity, Ops: []kadm.AlterClientQuotaOp{op}}})
	for _, d := range done {
		err = cmp.Or(err, refused(d.Err, &d.ErrMessage))
	}
	return err
}
