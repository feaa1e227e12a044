package link

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/link/source"
	"tidewater/schema"
)

// printable shortens a text that may quote the source, and keeps it from controlling a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, strings.ReplaceAll(fmt.Sprintf("%.1000s", text), "\n", "; ")) // joined errors have a line each
}

// checkCluster returns an error unless the link's addresses still lead to its source.
func checkCluster(ctx context.Context, l *cluster.Link, from *source.Client) error {
	_, err := from.Topics(ctx, l.SourceCluster, []string{})
	return err
}

const (
	// topicsMax limits the topics that a link selects.
	topicsMax = 20_000
	// topicsPerRequest limits a request for properties.
	topicsPerRequest = 500
)

// sourceTopic is what the source reports about a topic.
type sourceTopic struct {
	id         record.TopicID
	partitions int32
	properties map[string]string // the effective values of copiedProperties
	err        error             // why partitions or properties are not known
}

// selects reports whether a link should create a mirror of a source topic.
func selects(l *cluster.Link, name string) bool {
	excludes := func(pattern string) bool {
		ok, _ := path.Match(pattern, name) // the patterns were checked when they were set
		return ok
	}
	switch {
	case !canMirror(name), slices.ContainsFunc(l.Exclude, excludes), slices.Contains(l.Deleted, name):
		return false
	case len(l.Topics)+len(l.Prefixes) == 0:
		return !strings.HasPrefix(name, "_")
	}
	return slices.Contains(l.Topics, name) || slices.ContainsFunc(l.Prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// canMirror reports whether a name is valid, and not that of a topic which the brokers write.
func canMirror(name string) bool {
	return cluster.CheckTopicName(name) == nil && !cluster.InternalTopic(plainName(name)) && plainName(name) != schema.Topic
}

// plainName is equal for names that cannot both exist.
func plainName(name string) string { return strings.ReplaceAll(name, ".", "_") }

// mirrorOf returns the link's mirror with a name, or nil.
func mirrorOf(v *cluster.View, l *cluster.Link, name string) *cluster.Mirror {
	if t := v.TopicByName(name); t != nil && v.Mirror(t.ID) != nil && v.Mirror(t.ID).Link == l.Name {
		return v.Mirror(t.ID)
	}
	return nil
}

// surveyTopics returns the source's topics that a link selects or mirrors, by name.
func surveyTopics(ctx context.Context, v *cluster.View, l *cluster.Link, from *source.Client) (map[string]*sourceTopic, error) {
	listed, err := from.Topics(ctx, l.SourceCluster, nil)
	if err != nil {
		return nil, err
	}
	topics := map[string]*sourceTopic{}
	for name, t := range listed {
		if mirrorOf(v, l, name) != nil || !t.IsInternal && selects(l, name) {
			topics[name] = &sourceTopic{id: t.TopicID, partitions: int32(len(t.Partitions)), err: kerr.ErrorForCode(t.ErrorCode)}
		}
	}
	if len(topics) > topicsMax {
		return nil, fmt.Errorf("the link selects %d topics, and %d are the limit: select fewer with --topic-prefix or --exclude", len(topics), topicsMax)
	}
	for names := range slices.Chunk(slices.Collect(maps.Keys(topics)), topicsPerRequest) {
		if err := readProperties(ctx, from, names, topics); err != nil {
			return nil, fmt.Errorf("read the properties of the source's topics: %w", err)
		}
	}
	return topics, nil
}

func readProperties(ctx context.Context, from kmsg.Requestor, names []string, into map[string]*sourceTopic) error {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		req.Resources = append(req.Resources,
			kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name, ConfigNames: copiedProperties})
	}
	resp, err := req.RequestWith(ctx, from)
	if err != nil {
		return err
	}
	for _, r := range resp.Resources {
		t := into[r.ResourceName]
		if t == nil {
			continue
		}
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
			t.err = fmt.Errorf("read its properties, which needs DescribeConfigs on the topic at the source: %w", err)
		}
		t.properties = make(map[string]string, len(copiedProperties))
		for _, c := range r.Configs {
			if c.Value != nil && len(*c.Value) <= propertyBytesMax && slices.Contains(copiedProperties, c.Name) {
				t.properties[c.Name] = *c.Value
			}
		}
	}
	return nil
}
