package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/console/forms"
	"tidewater/security/auth"
)

// accessPage returns the frame of one of the tabs of the section Access.
func accessPage(tab string) page {
	p := page{Title: "Access", Section: "/access"}
	for _, l := range []link{
		{Text: "Users", URL: "/access"},
		{Text: "Roles", URL: "/access/roles"},
		{Text: "ACLs", URL: "/access/acls"},
		{Text: "Quotas", URL: "/access/quotas"},
		{Text: "Your account", URL: "/access/account"},
	} {
		l.Current = l.Text == tab
		p.Tabs = append(p.Tabs, l)
	}
	return p
}

func usersPage(v *pageRequest) error {
	adm, err := v.admin()
	if err != nil {
		return err
	}
	users, err := adm.DescribeUserSCRAMs(v.ctx)
	if err != nil {
		return err
	}
	h := verdict{Tone: "ok", Headline: "Clients log in, and ACLs decide what they may do.",
		Detail: "Users of sasl-users-file, certificates and tokens are not listed here."}
	switch {
	case v.console.cfg.Login != PasswordLogin:
		h = verdict{Tone: "warn", Headline: "Clients do not log in.",
			Detail: "Everybody who reaches the Kafka port may do everything. Set kafka-security and authorization to change that."}
	case v.cluster.Authorizer == nil:
		h.Tone, h.Headline = "warn", "Every client that logs in may do everything. Set authorization to enforce ACLs."
	}
	if slices.Contains(v.cluster.Logins.Mechanisms, auth.GSSAPI) {
		h.Detail += " Clients can also log in with Kerberos (GSSAPI). The KDC has those users."
	}
	p := accessPage("Users")
	rows, pages := paginate(v, users.Sorted())
	p.Data = map[string]any{"Health": h, "Rows": rows, "Pager": pages, "May": v.may(auth.Alter, auth.Cluster, auth.ClusterName)}
	return v.render("users", p)
}

type aclRow struct {
	Principal, Operation, Resource, Name, Host string
	Permission                                 tag
	Prefixed                                   bool
}

func newACLRow(a kmsg.CreateACLsRequestCreation) aclRow {
	row := aclRow{Principal: a.Principal, Operation: words(a.Operation), Resource: words(a.ResourceType), Name: a.ResourceName, Host: a.Host,
		Permission: tag{"allow", "ok"}, Prefixed: a.ResourcePatternType == kmsg.ACLResourcePatternTypePrefixed}
	if a.PermissionType == kmsg.ACLPermissionTypeDeny {
		row.Permission = tag{"deny", "bad"}
	}
	return row
}

func aclsPage(v *pageRequest) error {
	client, err := v.client()
	if err != nil {
		return err
	}
	request := kmsg.NewPtrDescribeACLsRequest()
	request.ResourceType, request.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	request.Operation, request.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	response, err := request.RequestWith(v.ctx, client)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(response.ErrorCode); err != nil && response.ErrorCode != kerr.SecurityDisabled.Code {
		return err
	}
	var rows []aclRow
	for _, r := range response.Resources {
		for _, a := range r.ACLs {
			if r.ResourceType == kmsg.ACLResourceTypeUser && auth.Principal(r.ResourceName).IsRole() {
				continue // the tab Roles shows the members
			}
			rows = append(rows, newACLRow(kmsg.CreateACLsRequestCreation{ResourceType: r.ResourceType, ResourceName: r.ResourceName,
				ResourcePatternType: r.ResourcePatternType, Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.PermissionType}))
		}
	}
	slices.SortStableFunc(rows, func(a, b aclRow) int { return cmp.Compare(a.Principal, b.Principal) })
	p := accessPage("ACLs")
	shown, pages := paginate(v, rows)
	p.Data = map[string]any{"Rows": shown, "Pager": pages, "Enforced": v.cluster.Authorizer != nil,
		"May": v.may(auth.Alter, auth.Cluster, auth.ClusterName), "Resources": forms.Resources, "Operations": forms.Operations}
	return v.render("acls", p)
}

type quotaRow struct {
	Entity, Key, Limit string
	Parts              []string // of the entity, for forms.DeleteQuota
}

func quotasPage(v *pageRequest) error {
	adm, err := v.admin()
	if err != nil {
		return err
	}
	quotas, err := adm.DescribeClientQuotas(v.ctx, false, nil)
	if err != nil {
		return err
	}
	var rows []quotaRow
	for _, q := range quotas {
		var entity, parts []string
		for _, part := range q.Entity {
			if part.Name == nil {
				entity, parts = append(entity, "each "+part.Type), append(parts, part.Type)
			} else {
				entity, parts = append(entity, part.Type+" "+*part.Name), append(parts, part.Type+"="+*part.Name)
			}
		}
		for _, value := range q.Values {
			limit := fmt.Sprintf("%g per second", value.Value)
			if strings.HasSuffix(value.Key, "_byte_rate") {
				limit = formatBytes(int64(value.Value)) + "/s"
			} else if value.Key == "request_percentage" {
				limit = fmt.Sprintf("%g %%", value.Value)
			}
			rows = append(rows, quotaRow{strings.Join(entity, ", "), value.Key, limit, parts})
		}
	}
	slices.SortFunc(rows, func(a, b quotaRow) int { return cmp.Or(cmp.Compare(a.Entity, b.Entity), cmp.Compare(a.Key, b.Key)) })
	p := accessPage("Quotas")
	shown, pages := paginate(v, rows)
	p.Data = map[string]any{"Rows": shown, "Pager": pages, "May": v.may(auth.AlterConfigs, auth.Cluster, auth.ClusterName)}
	return v.render("quotas", p)
}
