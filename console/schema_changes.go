package console

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/console/textdiff"
	"tidewater/internal/loop"
	"tidewater/internal/phrase"
	"tidewater/schema"
	"tidewater/security/auth"
)

// registryPause is the wait before a change is sent again to a registry that had no leader.
const registryPause = 100 * time.Millisecond

// namesBytesMax limits the fields of a form other than the schema. In a request to the registry,
// a byte can become six, and the registry copies those several times.
const namesBytesMax = 128 << 10

// changeSubject sends a change to the registry, with the right that its HTTP API requires. The
// subject takes the place of {} in path.
func (v *pageRequest) changeSubject(method, path, subject string, request, into any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return refuse(http.StatusBadRequest, "The references are not valid JSON. Write them as in the example below their field.")
	}
	if lacks := v.lacksFor(schema.Change{Subject: subject, Registers: method == http.MethodPost, Body: string(body)}); lacks != "" {
		return refuse(http.StatusForbidden, "%s needs an ACL for %s. An administrator can add it with 'tidewater acl'.", v.who.Principal, lacks)
	}
	if strings.Trim(subject, "./") == "" { // the path would name something else
		return refuse(http.StatusBadRequest, "Enter a subject, such as orders-value for the values of the topic orders.")
	}
	path = strings.Replace(path, "{}", url.PathEscape(subject), 1)
	for {
		answer, err := askRegistry(v, func() (schema.Answer, error) { return v.cluster.ChangeSchemas(v.ctx, method, path, body) })
		if err != nil {
			return err
		}
		if !answer.Again || loop.Sleep(v.ctx, registryPause) != nil {
			return decodeRegistryAnswer(answer, into)
		}
	}
}

// newSchemaPage begins with the newest version of the subject that the URL names, if any.
func newSchemaPage(v *pageRequest) error {
	if err := v.need(auth.Write, auth.Topic, schema.Topic); err != nil {
		return err
	}
	form := v.r.PostForm
	if subject := v.r.URL.Query().Get("subject"); subject != "" && len(form) == 0 {
		var newest struct {
			schemaVersion
			References json.RawMessage `json:"references"`
		}
		if err := v.readSchemas("/subjects/"+url.PathEscape(subject)+"/versions/latest", &newest); err != nil {
			return err
		}
		form = url.Values{"subject": {subject}, "language": {newest.Type}, "references": {string(newest.References)},
			"schema": {strings.Join(textdiff.Split(newest.Schema), "\n")}}
	}
	return v.render("schema_new", page{Title: "Register a schema", Section: "/schemas", Parent: &link{Text: "Schemas", URL: "/schemas"}, Data: form})
}

func registerSchema(v *pageRequest) (string, error) {
	form := v.r.PostForm
	subject, text := strings.TrimSpace(form.Get("subject")), strings.ReplaceAll(form.Get("schema"), "\r\n", "\n")
	if len(text) > checkedBytesMax {
		return "", refuse(http.StatusBadRequest, "Paste a schema of at most 1 MiB.")
	}
	if len(subject)+len(form.Get("language"))+len(form.Get("references")) > namesBytesMax {
		return "", refuse(http.StatusBadRequest, "The subject and the references are too long. Use fewer references, or shorter names.")
	}
	references := json.RawMessage(cmp.Or(strings.TrimSpace(form.Get("references")), "[]"))
	var added struct{ ID int }
	err := v.changeSubject(http.MethodPost, "/subjects/{}/versions", subject,
		map[string]any{"schema": text, "schemaType": form.Get("language"), "references": references}, &added)
	if err == nil {
		auditlog.Report(v.r, "subject.register-schema", subject, auditlog.Details{"id": added.ID}, http.StatusOK)
	}
	return subjectURL(subject) + "&done=registered", err
}

func setCompatibility(v *pageRequest) (string, error) {
	level := phrase.Shorten(v.r.PostForm.Get("compatibility"), 100) // no valid one is that long
	subject, request := v.r.URL.Query().Get("subject"), map[string]string{"compatibility": level}
	return subjectURL(subject) + "&done=changed", v.changeSubject(http.MethodPut, "/config/{}", subject, request, new(any))
}

// deleteSubject deletes softly, so that consumers and tables still find the schemas by their ids.
func deleteSubject(v *pageRequest) (string, error) {
	subject := v.r.URL.Query().Get("subject")
	if v.r.PostForm.Get("confirm") != subject {
		return "", refuse(http.StatusBadRequest, "Nothing was deleted. To confirm, type the name of the subject.")
	}
	return "/schemas?done=changed", v.changeSubject(http.MethodDelete, "/subjects/{}", subject, struct{}{}, new(any))
}
