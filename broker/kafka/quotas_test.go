package kafka

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// entityOf makes an entity of type and name in turn; an empty name is the default.
func entityOf(parts ...string) (out kadm.ClientQuotaEntity) {
	for i := 0; i < len(parts); i += 2 {
		c := kadm.ClientQuotaEntityComponent{Type: parts[i]}
		if parts[i+1] != "" {
			c.Name = &parts[i+1]
		}
		out = append(out, c)
	}
	return out
}

func setQuota(t *testing.T, adm *kadm.Client, e kadm.ClientQuotaEntity, key string, value float64) error {
	t.Helper()
	done, err := adm.AlterClientQuotas(within(t),
		[]kadm.AlterClientQuotaEntry{{Entity: e, Ops: []kadm.AlterClientQuotaOp{{Key: key, Value: value, Remove: value == 0}}}})
	if err != nil || len(done) != 1 || done[0].Entity.String() != e.String() {
		t.Fatalf("%+v, %v", done, err)
	}
	return done[0].Err
}

// Shows quotas set, checked only, found by each kind of filter, and removed, as admin
// clients do.
func TestQuotasByTheirAPI(t *testing.T) {
	w := open(t, nil)
	adm := w.admin(t)
	for _, e := range []kadm.ClientQuotaEntity{entityOf("user", "alice"), entityOf("user", "alice", "client-id", ""), entityOf("user", "", "client-id", "app"),
		entityOf("client-id", "app"), entityOf("ip", "::ffff:10.0.0.1"), entityOf("ip", "")} {
		key := "producer_byte_rate"
		if e[0].Type == "ip" {
			key = "connection_creation_rate"
		}
		if err := setQuota(t, adm, e, key, 1024); err != nil {
			t.Errorf("%s: %v", e, err)
		}
	}
	if done, err := adm.ValidateAlterClientQuotas(within(t), []kadm.AlterClientQuotaEntry{{Entity: entityOf("user", "bob"),
		Ops: []kadm.AlterClientQuotaOp{{Key: "request_percentage", Value: 50}}}}); err != nil || done[0].Err != nil {
		t.Errorf("validate: %+v, %v", done, err)
	}
	name := func(s string) *string { return &s }
	for _, c := range []struct {
		strict bool
		filter []kadm.DescribeClientQuotaComponent
		want   string
	}{
		{false, nil, "user=alice,client-id=<default> user=alice user=<default>,client-id=app client-id=app ip=10.0.0.1 ip=<default>"},
		{true, nil, ""},
		{false, []kadm.DescribeClientQuotaComponent{{Type: "user", MatchName: name("alice")}}, "user=alice,client-id=<default> user=alice"},
		{true, []kadm.DescribeClientQuotaComponent{{Type: "user", MatchName: name("alice")}}, "user=alice"},
		{false, []kadm.DescribeClientQuotaComponent{{Type: "user", MatchType: quotaDefault}}, "user=<default>,client-id=app"},
		{false, []kadm.DescribeClientQuotaComponent{{Type: "client-id", MatchType: quotaAny}},
			"user=alice,client-id=<default> user=<default>,client-id=app client-id=app"},
		{true, []kadm.DescribeClientQuotaComponent{{Type: "client-id", MatchType: quotaAny}, {Type: "user", MatchType: quotaAny}},
			"user=alice,client-id=<default> user=<default>,client-id=app"},
		{true, []kadm.DescribeClientQuotaComponent{{Type: "ip", MatchName: name("10.0.0.1")}}, "ip=10.0.0.1"},
		{false, []kadm.DescribeClientQuotaComponent{{Type: "user", MatchName: name("bob")}}, ""},
	} {
		found, err := adm.DescribeClientQuotas(within(t), c.strict, c.filter)
		var got []string
		for _, q := range found {
			var parts []string
			for _, e := range q.Entity {
				parts = append(parts, e.String())
			}
			got = append(got, strings.Join(parts, ","))
			if len(q.Values) != 1 || q.Values[0].Value != 1024 {
				t.Errorf("%s has %v", q.Entity, q.Values)
			}
		}
		if err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("strict %v, %+v: %q, %v; want %q", c.strict, c.filter, got, err, c.want)
		}
	}
	if err := setQuota(t, adm, entityOf("client-id", "app"), "producer_byte_rate", 0); err != nil {
		t.Errorf("remove: %v", err)
	}
	if n := len(w.cluster.Quotas().Entities()); n != 5 {
		t.Errorf("%d are left", n)
	}
}

// Shows what is refused, and that the rest of a request is done.
func TestSenselessQuotasAreRefused(t *testing.T) {
	w := open(t, nil)
	c := w.dial(t)
	req := kmsg.NewPtrAlterClientQuotasRequest()
	add := func(key string, value float64, parts ...string) {
		e := kmsg.NewAlterClientQuotasRequestEntry()
		for _, p := range entityOf(parts...) {
			e.Entity = append(e.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: p.Type, Name: p.Name})
		}
		e.Ops = []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value}}
		req.Entries = append(req.Entries, e)
	}
	add("producer_byte_rate", 1, "user", "good")
	add("producer_byte_rate", 1, "user", "twice")
	add("consumer_byte_rate", 1, "user", "twice")
	add("producer_byte_rate", 1)
	add("producer_byte_rate", 1, "group", "g")
	add("producer_byte_rate", 1, "user", "a", "user", "b")
	add("producer_byte_rate", 1, "user", "a", "ip", "10.0.0.1")
	add("producer_byte_rate", 0, "user", "a")
	add("byte_rate", 1, "user", "a")
	add("connection_creation_rate", 1, "ip", "localhost")
	empty := ""
	add("producer_byte_rate", 1, "user", "")
	req.Entries[len(req.Entries)-1].Entity[0].Name = &empty
	add("producer_byte_rate", 1, "user", "c")
	again := &req.Entries[len(req.Entries)-1]
	again.Ops = append(again.Ops, again.Ops[0])
	for v := range int16(2) {
		req.Version = v
		c.send(frameOf(1, req))
		for i, e := range c.answer(1, req).(*kmsg.AlterClientQuotasResponse).Entries {
			if good := i == 0; good != (e.ErrorCode == 0) || !good && (e.ErrorCode != kerr.InvalidRequest.Code || e.ErrorMessage == nil) {
				t.Errorf("v%d, entry %d: %d", v, i, e.ErrorCode)
			}
		}
	}
	if all := w.cluster.Quotas().Entities(); len(all) != 1 {
		t.Errorf("set for %v", all)
	}
	ask := func(parts ...kmsg.DescribeClientQuotasRequestComponent) error {
		req := kmsg.NewPtrDescribeClientQuotasRequest()
		req.Version, req.Components = 1, parts
		c.send(frameOf(2, req))
		resp := c.answer(2, req).(*kmsg.DescribeClientQuotasResponse)
		if (resp.Entries == nil) != (resp.ErrorCode != 0) {
			t.Errorf("code %d with entries %v", resp.ErrorCode, resp.Entries)
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	}
	user := kmsg.DescribeClientQuotasRequestComponent{EntityType: "user", MatchType: quotaAny}
	for i, c := range []struct {
		parts []kmsg.DescribeClientQuotasRequestComponent
		want  error
	}{
		{slices.Repeat([]kmsg.DescribeClientQuotasRequestComponent{user}, 2), kerr.InvalidRequest},
		{[]kmsg.DescribeClientQuotasRequestComponent{{EntityType: "group", MatchType: quotaAny}}, kerr.UnsupportedVersion},
		{[]kmsg.DescribeClientQuotasRequestComponent{user, {EntityType: "ip", MatchType: quotaAny}}, kerr.InvalidRequest},
		{[]kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user"}}, kerr.InvalidRequest},
		{[]kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", MatchType: quotaDefault, Match: &empty}}, kerr.InvalidRequest},
		{[]kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", MatchType: 3}}, kerr.InvalidRequest},
	} {
		if err := ask(c.parts...); !errors.Is(err, c.want) {
			t.Errorf("filter %d: %v, want %v", i, err, c.want)
		}
	}
}
