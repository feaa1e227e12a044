package console

import (
	"slices"
	"strings"

	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

type match struct {
	Kind, Name string
	urlOf      func(name string) string
}

// URL returns the address of the match's page.
func (m match) URL() string { return m.urlOf(m.Name) }

// findPage lists the topics, groups and subjects whose names contain a text. If there is only one,
// it leads there.
func findPage(v *pageRequest) error {
	text := strings.TrimSpace(v.r.URL.Query().Get("q"))
	var matches []match
	lower := strings.ToLower(text)
	add := func(kind, name string, urlOf func(string) string) {
		if strings.Contains(strings.ToLower(name), lower) {
			matches = append(matches, match{kind, name, urlOf})
		}
	}
	for _, t := range v.cluster.View().Topics() {
		if v.may(auth.Describe, auth.Topic, t.Name) {
			add("topic", t.Name, func(name string) string { return topicURL(name, "partitions") })
		}
	}
	client, err := v.client()
	if err != nil {
		return err
	}
	groups, _ := v.allGroups(client)
	for _, g := range groups {
		add("group", g.ID, groupURL)
	}
	var subjects []string
	_ = v.readSchemas("/subjects", &subjects) // a visitor who may not read schemas finds the rest
	for _, subject := range subjects {
		add("schema", subject, subjectURL)
	}
	if len(matches) == 1 {
		return v.redirect(matches[0].URL())
	}
	slices.SortStableFunc(matches, func(a, b match) int { return strings.Compare(a.Name, b.Name) })
	shown, pages := paginate(v, matches)
	return v.render("find", page{Title: "Find", Data: map[string]any{"Text": phrase.Shorten(text, 100), "Rows": shown, "Pager": pages}})
}
