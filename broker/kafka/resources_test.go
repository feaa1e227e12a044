package kafka

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/observe/loglevel"
	"tidewater/internal/testwait"
)

// describedAs is what the API tells of a group's or subscription's properties:
// name, value, source, type, and sources of the synonyms.
func (c rawConn) describedAs(kind kmsg.ConfigResourceType, name string, only ...string) (out []string, code int16) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version, req.IncludeSynonyms, req.IncludeDocumentation = 4, true, true
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name, ConfigNames: only}}
	c.send(frameOf(1, req))
	r := c.answer(1, req).(*kmsg.DescribeConfigsResponse).Resources[0]
	for _, one := range r.Configs {
		text := fmt.Sprintf("%s=%s %d %d", one.Name, *one.Value, one.Source, one.ConfigType)
		for _, s := range one.ConfigSynonyms {
			text += fmt.Sprintf(" (%s=%s %d)", s.Name, *s.Value, s.Source)
		}
		if one.Documentation == nil || one.ReadOnly {
			text += " read only or not explained"
		}
		out = append(out, text)
	}
	return out, r.ErrorCode
}

// Shows that properties of groups and of subscriptions to client metrics are
// described as Kafka does, set or not, and which of them are listed.
func TestGroupsAndMetricsAreDescribed(t *testing.T) {
	w := open(t, func(c *Config) {
		c.BrokerConfigs = func() []BrokerConfig {
			return []BrokerConfig{{Name: "group.consumer.session.timeout.ms", Value: "46000"}}
		}
	})
	c := w.dial(t)
	set := func(kind kmsg.ConfigResourceType, name string, props ...string) int16 {
		t.Helper()
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Version, req.Resources = 2, []kmsg.AlterConfigsRequestResource{{ResourceType: kind, ResourceName: name}}
		for i := 0; i < len(props); i += 2 {
			req.Resources[0].Configs = append(req.Resources[0].Configs, kmsg.AlterConfigsRequestResourceConfig{Name: props[i], Value: &props[i+1]})
		}
		c.send(frameOf(1, req))
		return c.answer(1, req).(*kmsg.AlterConfigsResponse).Resources[0].ErrorCode
	}
	const group, metrics = kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeClientMetrics
	if code := set(group, "g", "consumer.heartbeat.interval.ms", "7000") | set(metrics, "m", "metrics", "a.,b."); code != 0 {
		t.Fatal(code)
	}
	const session = "consumer.session.timeout.ms=46000 5 3 (consumer.session.timeout.ms=46000 5)"
	for _, tt := range []struct {
		kind kmsg.ConfigResourceType
		name string
		only []string
		want []string
	}{
		{group, "g", nil, []string{"consumer.heartbeat.interval.ms=7000 8 3 (consumer.heartbeat.interval.ms=7000 8)", session}},
		{group, "missing", []string{"consumer.session.timeout.ms"}, []string{session}},
		{metrics, "m", nil, []string{"interval.ms=300000 5 3", "match= 5 7", "metrics=a.,b. 7 7 (metrics=a.,b. 7)"}},
	} {
		got, code := c.describedAs(tt.kind, tt.name, tt.only...)
		if got = slices.DeleteFunc(got, func(s string) bool { return tt.kind == group && s[:9] != "consumer." }); code != 0 || !slices.Equal(got, tt.want) {
			t.Errorf("%s: %q, code %d", tt.name, got, code)
		}
	}
	for _, kind := range []kmsg.ConfigResourceType{group, metrics, kmsg.ConfigResourceTypeBrokerLogger} {
		if _, code := c.describedAs(kind, ""); code != kerr.InvalidRequest.Code || set(kind, "") != code {
			t.Errorf("describing resource type %d without a name: %d", kind, code)
		}
	}
	list := kmsg.NewPtrListConfigResourcesRequest()
	for version, want := range []string{"[m 16]", "[g 32 m 16]"} {
		list.Version, list.ResourceTypes = int16(version), []int8{int8(group), int8(metrics)}
		c.send(frameOf(1, list))
		var got []any
		for _, r := range c.answer(1, list).(*kmsg.ListConfigResourcesResponse).ConfigResources {
			got = append(got, r.Name, r.Type)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("v%d lists %v, want %s", version, got, want)
		}
	}
}

// Shows that a small request about very many resources does not get an answer a
// thousand times its size.
func TestDescribedResourcesAreBounded(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	req := kmsg.NewPtrDescribeConfigsRequest()
	for i := range describedMax + 5 {
		for kind, name := range map[kmsg.ConfigResourceType]string{kmsg.ConfigResourceTypeTopic: "t", kmsg.ConfigResourceTypeGroupConfig: fmt.Sprint(i)} {
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kind, ResourceName: name,
				ConfigNames: []string{"retention.ms", "share.isolation.level"}})
		}
	}
	resp, err := req.RequestWith(within(t), w.strictClient(t))
	if err != nil {
		t.Fatal(err)
	}
	told := map[kmsg.ConfigResourceType]int{}
	for _, r := range resp.Resources {
		told[r.ResourceType] += len(r.Configs)
	}
	if topics, groups := told[kmsg.ConfigResourceTypeTopic], told[kmsg.ConfigResourceTypeGroupConfig]; topics != 1 || groups != describedMax {
		t.Errorf("properties of %d topics and %d groups", topics, groups)
	}
}

// Shows that clients see and set the log levels of the broker that they ask, by package,
// and what is refused.
func TestLogLevels(t *testing.T) {
	var logged testwait.Buffer
	levels := loglevel.Over(slog.NewTextHandler(&logged, nil))
	w := open(t, func(c *Config) { c.Loggers, c.Log = levels, levels.Logger() })
	c := w.dial(t)
	const logger = kmsg.ConfigResourceTypeBrokerLogger
	set := func(broker, name string, op kmsg.IncrementalAlterConfigOp, level *string) string {
		t.Helper()
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Version, req.Resources = 1, []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: logger, ResourceName: broker,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Op: op, Value: level}}}}
		c.send(frameOf(1, req))
		r := c.answer(1, req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
		if r.ErrorCode == 0 {
			return ""
		}
		return kerr.ErrorForCode(r.ErrorCode).Error() + " " + *r.ErrorMessage
	}
	debug := "DEBUG"
	if fault := set("1", "broker.kafka", kmsg.IncrementalAlterConfigOpSet, &debug); fault != "" {
		t.Fatal(fault)
	}
	if got, code := c.describedAs(logger, "1", "broker.kafka", "broker.cluster"); code != 0 ||
		fmt.Sprint(got) != "[broker.cluster=INFO 6 2 broker.kafka=DEBUG 6 2]" {
		t.Errorf("%q, code %d", got, code)
	}
	w.log.Debug("a line of this package")
	if !strings.Contains(logged.String(), "a line of this package") {
		t.Error("the level that was set does not hold")
	}
	if fault := set("1", "broker.kafka", kmsg.IncrementalAlterConfigOpDelete, nil); fault != "" || levels.Level("broker.kafka") != "INFO" {
		t.Errorf("removed: %s, the level is %s", fault, levels.Level("broker.kafka"))
	}
	for want, got := range map[string]string{
		"want one of TRACE":          set("1", "root", kmsg.IncrementalAlterConfigOpSet, kmsg.StringPtr("loud")),
		`there is no logger "kafka"`: set("1", "kafka", kmsg.IncrementalAlterConfigOpSet, &debug),
		"send it to that broker":     set("2", "root", kmsg.IncrementalAlterConfigOpSet, &debug),
		"not append and subtract":    set("1", "root", kmsg.IncrementalAlterConfigOpAppend, &debug),
		"root always has a level":    set("1", "root", kmsg.IncrementalAlterConfigOpDelete, nil),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
