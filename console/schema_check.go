package console

import (
	"encoding/json"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"tidewater/console/textdiff"
	"tidewater/internal/phrase"
	"tidewater/schema"
	"tidewater/security/auth"
)

const (
	// schemaCallsMax limits the console's requests to the schema registry that run at once. Each may be
	// a call to another broker, or parse a schema.
	schemaCallsMax, schemaCallsPerPersonMax = 8, 2
	// checkedBytesMax limits the text of a schema to check, and reasonsMax the reasons that are shown.
	checkedBytesMax = 1 << 20
	reasonsMax      = 50
)

// askRegistry runs a request to the schema registry within the limits, if the visitor may read
// schemas.
func askRegistry(v *pageRequest, request func() (schema.Answer, error)) (answer schema.Answer, err error) {
	if err := v.need(auth.Read, auth.Topic, schema.Topic); err != nil {
		return answer, err
	}
	if !v.console.schemaCalls.Do(v.ctx, v.person(), func() { answer, err = request() }) {
		return answer, v.ctx.Err()
	}
	return answer, err
}

func schemaCheckURL(subject string) string {
	return "/schema/check?subject=" + url.QueryEscape(subject)
}

// schemaCheckPage checks whether a subject would accept a schema. It registers nothing. The form
// begins with the newest version, and is posted because a schema is too long for a URL.
func schemaCheckPage(v *pageRequest) error {
	subject := v.r.URL.Query().Get("subject")
	var newest struct {
		schemaVersion
		References json.RawMessage `json:"references"`
	}
	if err := v.readSchemas("/subjects/"+url.PathEscape(subject)+"/versions/latest", &newest); err != nil {
		return err
	}
	var config struct{ CompatibilityLevel string }
	if err := v.readSchemas("/config/"+url.PathEscape(subject)+"?defaultToGlobal=true", &config); err != nil {
		return err
	}
	level := strings.ToLower(config.CompatibilityLevel)
	data := map[string]any{"Action": schemaCheckURL(subject), "Newest": newest.schemaVersion, "Text": strings.Join(textdiff.Split(newest.Schema), "\n")}
	p := page{Title: "Check a schema", Section: "/schemas", Parent: &link{Text: phrase.Shorten(subject, 100), URL: subjectURL(subject)},
		Tags: []tag{{newest.Language(), "accent"}, {Text: "compatibility: " + level}}, Data: data}
	if v.r.Method != http.MethodPost {
		return v.render("schema_check", p)
	}
	given := schemaVersion{Schema: strings.ReplaceAll(v.r.PostForm.Get("schema"), "\r\n", "\n")}
	data["Text"] = given.Schema
	reasons, err := incompatibilities(v, subject, newest.Type, given.Schema, newest.References)
	if err != nil {
		return v.render("schema_check", p.withError(err))
	}
	h := verdict{Tone: "ok", Headline: "The schema is compatible.",
		Detail: "Nothing was registered. To add it, choose New version on the subject's page, or let a producer use it."}
	if len(reasons) > 0 {
		h = verdict{Tone: "bad", Headline: "The schema is not compatible.", Detail: "At the level " + level +
			", the registry would refuse it for the reasons below. Change the schema, or the level with 'tidewater schema level'."}
	}
	data["Health"], data["Reasons"] = h, reasons[:min(len(reasons), reasonsMax)]
	if strings.Count(given.Schema, "\n") < textdiff.LinesMax {
		lines := textdiff.Compare(textdiff.Split(newest.Schema), textdiff.Split(given.Schema))
		data["Lines"] = lines[:min(len(lines), textdiff.LinesMax)]
	}
	return v.render("schema_check", p)
}

// incompatibilities returns why a subject would refuse a schema, nothing if it would accept it.
func incompatibilities(v *pageRequest, subject, language, text string, references json.RawMessage) ([]string, error) {
	if strings.TrimSpace(text) == "" || len(text) > checkedBytesMax {
		return nil, refuse(http.StatusBadRequest, "Paste a schema of at most 1 MiB.")
	}
	body, err := json.Marshal(map[string]any{"schema": text, "schemaType": language, "references": references})
	if err != nil {
		return nil, err
	}
	answer, err := askRegistry(v, func() (schema.Answer, error) { return v.cluster.CheckSchema(v.ctx, subject, body) })
	if err != nil {
		return nil, err
	}
	var checked struct{ Messages []string }
	err = decodeRegistryAnswer(answer, &checked)
	var reasons []string
	for _, message := range checked.Messages {
		if !strings.HasPrefix(message, "{compatibility:") { // the page has the level
			reasons = append(reasons, phrase.Shorten(plainReason(message), 2000))
		}
	}
	return reasons, err
}

// The registry's messages have the form that Confluent's clients expect.
var (
	differenceMessage = regexp.MustCompile(`^\{errorType:'\w+', description:'(.*)', path:'(.*)'\}$`)
	versionMessage    = regexp.MustCompile(`^\{oldSchemaVersion: (\d+)\}$`)
)

// plainReason turns a message of the registry into a sentence. It leaves other forms as they are.
func plainReason(message string) string {
	return versionMessage.ReplaceAllString(differenceMessage.ReplaceAllString(message, "At $2: $1."), "That is compared with version $1.")
}
