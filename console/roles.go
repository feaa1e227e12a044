package console

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/security/auth"
	"tidewater/security/roles"
)

// roleRowsMax limits the members and the ACLs that the page shows for one role.
const roleRowsMax = 50

type roleCard struct {
	Name                   string
	Members                []auth.Principal
	ACLs                   []aclRow
	MembersTotal, ACLTotal int
}

// Cut reports whether the card leaves out members or ACLs.
func (c roleCard) Cut() bool { return max(c.MembersTotal, c.ACLTotal) > roleRowsMax }

func rolesPage(v *pageRequest) error {
	client, err := v.client()
	if err != nil {
		return err
	}
	all, err := roles.List(v.ctx, client)
	if err != nil && !errors.Is(err, kerr.SecurityDisabled) {
		return err
	}
	shown, pages := paginate(v, all)
	var cards []roleCard
	for _, role := range shown {
		card := roleCard{Name: role.Name, Members: role.Members[:min(len(role.Members), roleRowsMax)],
			MembersTotal: len(role.Members), ACLTotal: len(role.ACLs)}
		for _, a := range role.ACLs[:min(len(role.ACLs), roleRowsMax)] {
			card.ACLs = append(card.ACLs, newACLRow(roles.Wire(a)))
		}
		cards = append(cards, card)
	}
	p := accessPage("Roles")
	p.Data = map[string]any{"Rows": cards, "Pager": pages, "Enforced": v.cluster.Authorizer != nil}
	return v.render("roles", p)
}

// accountPage shows the visitor's principal, groups and roles. It needs no ACL: people who lack a
// right find here what to tell an administrator.
func accountPage(v *pageRequest) error {
	data := map[string]any{"Who": v.who, "Enforced": v.cluster.Authorizer != nil}
	if z := v.cluster.Authorizer; z != nil {
		data["Roles"], data["Super"] = z.Rules().RolesOf(&v.who), z.SuperUsers[v.who.Principal]
	}
	p := accessPage("Your account")
	p.Data = data
	return v.render("account", p)
}
