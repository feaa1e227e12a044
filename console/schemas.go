package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"tidewater/console/textdiff"
	"tidewater/internal/phrase"
	"tidewater/schema"
	"tidewater/security/auth"
)

// schemaVersion is one version of a subject, as the registry returns it.
type schemaVersion struct {
	Subject string `json:"subject"`
	Version int    `json:"version"`
	ID      int    `json:"id"`
	Type    string `json:"schemaType"`
	Schema  string `json:"schema"`
}

// URL returns the address of the subject's page.
func (s schemaVersion) URL() string { return subjectURL(s.Subject) }

// Language returns the name of the schema's language.
func (s schemaVersion) Language() string {
	return cmp.Or(map[string]string{"": "Avro", "AVRO": "Avro", "PROTOBUF": "Protobuf", "JSON": "JSON Schema"}[s.Type], s.Type)
}

func subjectURL(subject string) string { return "/schema?subject=" + url.QueryEscape(subject) }

// readSchemas decodes what the schema registry has at a path.
func (v *pageRequest) readSchemas(path string, into any) error {
	answer, err := v.schemas(path)
	if err == nil {
		err = v.growMemory(textFactor * int64(len(answer.Body)))
	}
	if err != nil {
		return err
	}
	return decodeRegistryAnswer(answer, into)
}

func decodeRegistryAnswer(answer schema.Answer, into any) error {
	if answer.Status != http.StatusOK {
		var failure struct{ Message string }
		_ = json.Unmarshal(answer.Body, &failure) // without a message, the status says enough
		return refuse(answer.Status, "The schema registry answered: %s", sentence(cmp.Or(failure.Message, http.StatusText(answer.Status))))
	}
	return json.Unmarshal(answer.Body, into)
}

func schemasPage(v *pageRequest) error {
	var subjects []string
	if err := v.readSchemas("/subjects", &subjects); err != nil {
		return err
	}
	slices.Sort(subjects)
	subjects, pages := paginate(v, subjects)
	rows := make([]schemaVersion, len(subjects))
	for i, subject := range subjects {
		// A subject that was just deleted is shown without a version.
		_ = v.readSchemas("/subjects/"+url.PathEscape(subject)+"/versions/latest", &rows[i])
		rows[i].Subject, rows[i].Schema = subject, ""
	}
	p := page{Title: "Schemas", Section: "/schemas", Data: map[string]any{"Rows": rows, "Pager": pages}}
	if v.mayChange(schema.Change{Registers: true}) {
		p.Actions = []link{{Text: "Register a schema", URL: "/schema/new"}}
	}
	return v.render("schemas", p)
}

func (v *pageRequest) mayChange(c schema.Change) bool {
	return !v.cluster.ReadReplica && v.lacksFor(c) == ""
}

func (v *pageRequest) lacksFor(c schema.Change) string {
	return c.Lacks(func(o auth.Operation, topic string) bool { return v.may(o, auth.Topic, topic) })
}

// schemaPage shows a version of a subject, and how it differs from the version before.
func schemaPage(v *pageRequest) error {
	subject := v.r.URL.Query().Get("subject")
	path := "/subjects/" + url.PathEscape(subject) + "/versions"
	var versions []int
	if err := v.readSchemas(path, &versions); err != nil {
		return err
	}
	at := len(versions) - 1
	if text := v.r.URL.Query().Get("version"); text != "" {
		at = slices.IndexFunc(versions, func(n int) bool { return strconv.Itoa(n) == text })
	}
	if at < 0 {
		return refuse(http.StatusNotFound, "The subject %q has no such version. The page Schemas leads to its newest.", phrase.Shorten(subject, 100))
	}
	var shown, before schemaVersion
	if err := v.readSchemas(fmt.Sprintf("%s/%d", path, versions[at]), &shown); err != nil {
		return err
	}
	old := textdiff.Split(shown.Schema)
	if at > 0 {
		if err := v.readSchemas(fmt.Sprintf("%s/%d", path, versions[at-1]), &before); err != nil {
			return err
		}
		old = textdiff.Split(before.Schema)
	}
	var config struct{ CompatibilityLevel string }
	if err := v.readSchemas("/config/"+url.PathEscape(subject)+"?defaultToGlobal=true", &config); err != nil {
		return err
	}
	p := page{Title: phrase.Shorten(subject, 200), Section: "/schemas", Parent: &link{Text: "Schemas", URL: "/schemas"},
		Tags: []tag{{shown.Language(), "accent"}, {Text: "compatibility: " + strings.ToLower(config.CompatibilityLevel)}}}
	p.Actions = []link{{Text: "Check a schema", URL: schemaCheckURL(subject)}}
	if v.mayChange(schema.Change{Subject: subject, Registers: true}) {
		p.Actions = append(p.Actions, link{Text: "New version", URL: "/schema/new?subject=" + url.QueryEscape(subject)})
	}
	const neighbours = 4 // versions on each side that get a tab
	for i := min(at+neighbours, len(versions)-1); i >= max(at-neighbours, 0); i-- {
		p.Tabs = append(p.Tabs, link{fmt.Sprintf("Version %d", versions[i]), fmt.Sprintf("%s&version=%d", subjectURL(subject), versions[i]), i == at})
	}
	lines := textdiff.Compare(old, textdiff.Split(shown.Schema))
	p.Data = map[string]any{"Shown": shown, "Before": before.Version, "Lines": lines[:min(len(lines), textdiff.LinesMax)],
		"Cut": len(lines) > textdiff.LinesMax, "Subject": subject, "Level": config.CompatibilityLevel,
		"May": v.mayChange(schema.Change{Subject: subject})}
	return v.render("schema", p)
}
