package cluster

import (
	"context"
	"errors"
	"testing"

	"tidewater/security/quota"
)

// Shows that quotas of one entity are set and removed one by one, that an entity
// without any is gone, and that views keep what they had.
func TestAlterQuotas(t *testing.T) {
	c, _, _ := cluster(t, 1)
	alice := quota.Entity{User: quota.Named("alice")}
	alter := func(validateOnly bool, limits ...QuotaLimit) {
		t.Helper()
		if err := c.AlterQuotas(context.Background(), []QuotaChange{{alice, limits}}, validateOnly); err != nil {
			t.Fatal(err)
		}
	}
	if alter(true, QuotaLimit{quota.Mutations, 3}); c.View().Quotas() != nil {
		t.Error("a change that was only to be checked was made")
	}
	alter(false, QuotaLimit{quota.ProducerBytes, 1000}, QuotaLimit{quota.Mutations, 3})
	before := c.View()
	alter(false, QuotaLimit{quota.ProducerBytes, 0}, QuotaLimit{quota.ConsumerBytes, 5})
	for v, want := range map[*View]quota.Limits{before: {quota.ProducerBytes: 1000, quota.Mutations: 3},
		c.View(): {quota.ConsumerBytes: 5, quota.Mutations: 3}} {
		table := v.Quotas()
		if got := table.Limits(alice); got != want {
			t.Errorf("%v, want %v", got, want)
		}
		if v.Quotas() != table {
			t.Error("a view makes its table again")
		}
	}
	alter(false, QuotaLimit{quota.ConsumerBytes, 0}, QuotaLimit{quota.Mutations, 0})
	if v := c.View(); v.Quotas() != nil || v.stored(quotaTable.storedKey(alice)) != nil {
		t.Error("an entity without quotas is kept")
	}
}

func TestQuotasAreRefused(t *testing.T) {
	c, _, _ := cluster(t, 1)
	alice := quota.Entity{User: quota.Named("alice")}
	for _, q := range []QuotaChange{
		{quota.Entity{}, nil},
		{alice, []QuotaLimit{{quota.Connections, 1}}},
		{alice, []QuotaLimit{{quota.ProducerBytes, -1}}},
		{alice, []QuotaLimit{{quota.ProducerBytes, 1}, {quota.ProducerBytes, 2}}},
	} {
		if err := c.AlterQuotas(context.Background(), []QuotaChange{q}, false); !errors.Is(err, ErrInvalidRequest) || !errors.Is(err, quota.ErrInvalid) {
			t.Errorf("%+v: %v", q, err)
		}
	}
}
