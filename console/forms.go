package console

import (
	"cmp"

	"tidewater/console/forms"
	"tidewater/internal/phrase"
)

func (c *Console) formRoutes() {
	c.handle("POST /access/set-user", submit(viaKafka(forms.SetUser, "/access"), usersPage))
	c.handle("POST /access/delete-user", submit(viaKafka(forms.DeleteUser, "/access"), usersPage))
	c.handle("POST /access/create-acl", submit(viaKafka(forms.CreateACL, "/access/acls"), aclsPage))
	c.handle("POST /access/delete-acl", submit(viaKafka(forms.DeleteACL, "/access/acls"), aclsPage))
	c.handle("POST /access/set-quota", submit(viaKafka(forms.SetQuota, "/access/quotas"), quotasPage))
	c.handle("POST /access/delete-quota", submit(viaKafka(forms.DeleteQuota, "/access/quotas"), quotasPage))
	c.handle("GET /topics/{name}/policy", policyPage)
	c.handle("POST /topics/{name}/policy", submit(setPolicy, policyPage))
	c.handle("GET /schema/new", newSchemaPage)
	c.handle("POST /schema/new", submit(registerSchema, newSchemaPage))
	c.handle("POST /schema/level", submit(setCompatibility, schemaPage))
	c.handle("POST /schema/delete", submit(deleteSubject, schemaPage))
}

// A formAction makes the change of a posted form, and returns where the browser goes next.
type formAction func(*pageRequest) (next string, err error)

// submit returns the handler of a form. If the change fails, it shows the form's page again, with
// the reason and with what was typed.
func submit(action formAction, show handler) handler {
	return func(v *pageRequest) error {
		next, err := action(v)
		if err == nil {
			v.changed(v.r.Pattern, "page", phrase.Shorten(next, 300))
			return v.redirect(next)
		}
		if v.formError = err; show(v) == nil {
			return nil
		}
		v.formError = nil // the visitor may not see that page, and the error page has the reason
		return err
	}
}

func viaKafka(change forms.Change, list string) formAction {
	return func(v *pageRequest) (string, error) {
		client, err := v.client()
		if err != nil {
			return "", err
		}
		return list + "?done=changed", change(v.ctx, client, v.r.PostForm)
	}
}

func policyPage(v *pageRequest) error {
	p, t, err := v.topicPage("policy")
	adm, clientErr := v.admin()
	if err = cmp.Or(err, clientErr); err != nil {
		return err
	}
	if p.Data, err = forms.Policy(v.ctx, adm, t.Name, v.r.PostForm); err != nil {
		return err
	}
	return v.render("policy", p)
}

func setPolicy(v *pageRequest) (string, error) {
	_, t, err := v.topicPage("policy")
	adm, clientErr := v.admin()
	if err = cmp.Or(err, clientErr); err != nil {
		return "", err
	}
	return topicURL(t.Name, "policy?done=changed"), forms.SetPolicy(v.ctx, adm, t.Name, v.r.PostForm)
}
