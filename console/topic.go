package console

import (
	"net/http"

	"tidewater/broker/cluster"
	"tidewater/internal/topicconfig"
	"tidewater/security/auth"
)

// topicURL returns the address of one of a topic's tabs. Names of topics need no escaping.
func topicURL(name, tab string) string { return "/topics/" + name + "/" + tab }

// topicPage finds the topic that the path names as {name}, and returns a page with its title, tags
// and tabs. tab is the last part of the current tab's path, such as "messages". The visitor needs
// the right to describe the topic.
func (v *pageRequest) topicPage(tab string) (page, *cluster.Topic, error) {
	name := v.r.PathValue("name")
	if err := v.need(auth.Describe, auth.Topic, name); err != nil {
		return page{}, nil, err
	}
	t := v.cluster.View().TopicByName(name)
	if t == nil {
		return page{}, nil, refuse(http.StatusNotFound, "There is no topic %q. The page Topics lists all of them.", name)
	}
	settings := v.cluster.Settings(t)
	p := page{Title: name, Section: "/topics", Parent: &link{Text: "Topics", URL: "/topics"}, Tags: v.topicTags(t, &settings)}
	add := func(text, path string) { p.Tabs = append(p.Tabs, link{text, topicURL(name, path), path == tab}) }
	add("Messages", "messages")
	add("Partitions", "partitions")
	add("Groups", "groups")
	if settings.Iceberg.On() {
		add("Table", "table")
	}
	add("Policy", "policy")
	add("Settings", "settings")
	if m := v.cluster.View().Mirror(t.ID); m != nil && v.may(auth.Describe, auth.Cluster, auth.ClusterName) {
		p.Tabs = append(p.Tabs, link{Text: "Link", URL: "/link?name=" + m.Link + "&topic=" + name})
	}
	return p, t, nil
}

// topicTags say what kind of topic it is.
func (v *pageRequest) topicTags(t *cluster.Topic, s *topicconfig.Settings) (tags []tag) {
	for _, kind := range []struct {
		is   bool
		text string
	}{{t.Internal, "internal"}, {t.Followed(), "read replica"}, {s.Tiered, "tiered"}, {s.Iceberg.On(), "table"}, {s.CleanupCompact, "compacted"},
		{len(s.Policy.Masks) > 0, "masked"}, {s.Policy.Enforces(), "validated"}, {v.cluster.View().Mirrored(t.ID), "mirror"}} {
		if kind.is {
			tags = append(tags, tag{kind.text, "accent"})
		}
	}
	return tags
}
