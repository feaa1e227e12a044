package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Shows that a group's properties are set, changed and removed, that a group
// without any is gone, and that a change which is only checked makes nothing.
func TestResourceConfigs(t *testing.T) {
	ctx := context.Background()
	c, _, _ := cluster(t, 1)
	g := Resource{Group, "g"}
	set := func(validateOnly bool, ops ...ConfigOp) {
		t.Helper()
		if err := c.AlterResourceConfigs(ctx, g, ops, nil, validateOnly); err != nil {
			t.Fatal(err)
		}
	}
	const session, heartbeat = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"
	if set(true, ConfigOp{ConfigSet, session, "50000"}); c.View().ResourceConfigs(g) != nil {
		t.Error("a change that was only to be checked was made")
	}
	set(false, ConfigOp{ConfigSet, session, "50000"})
	before := c.View()
	set(false, ConfigOp{ConfigSet, heartbeat, "6000"}, ConfigOp{ConfigDelete, session, ""})
	for v, want := range map[*View]string{before: "map[consumer.session.timeout.ms:50000]", c.View(): "map[consumer.heartbeat.interval.ms:6000]"} {
		if got := fmt.Sprint(v.ResourceConfigs(g)); got != want || !slices.Equal(v.Resources(Group), []string{"g"}) {
			t.Errorf("%v has %s, want %s", v.Resources(Group), got, want)
		}
	}
	if err := c.ReplaceResourceConfigs(ctx, g, nil, false); err != nil {
		t.Fatal(err)
	}
	if v := c.View(); v.Resources(Group) != nil || v.stored(resourceTable.storedKey(g)) != nil {
		t.Error("a group without properties is kept")
	}
	metrics := Resource{ClientMetrics, "all"}
	if err := c.ReplaceResourceConfigs(ctx, metrics, map[string]string{"metrics": "a.,b."}, false); err != nil {
		t.Fatal(err)
	}
	if err := c.AlterResourceConfigs(ctx, metrics, []ConfigOp{{ConfigAppend, "metrics", "c."}, {ConfigSubtract, "metrics", "a."}}, nil, false); err != nil {
		t.Fatal(err)
	}
	if got := c.View().ResourceConfigs(metrics)["metrics"]; got != "b.,c." {
		t.Errorf("the list is %s", got)
	}
}

// Shows that a change made of what was seen before another one is refused, also
// when the group had no properties in between.
func TestResourceConfigsConflict(t *testing.T) {
	c, _, _ := cluster(t, 1)
	g, props := Resource{Group, "g"}, map[string]string{"consumer.heartbeat.interval.ms": "6000"}
	plan := func(v *View) *SetResourceConfigs {
		cmd, err := planner{cfg: &c.cfg, v: v}.setResource(g, props)
		if err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	for _, p := range []map[string]string{props, nil, props} {
		seen := c.View()
		if err := c.ReplaceResourceConfigs(t.Context(), g, p, false); err != nil {
			t.Fatal(err)
		}
		if _, err := c.do(t.Context(), plan(seen)); !errors.Is(err, ErrConflict) {
			t.Errorf("after %v: %v", p, err)
		}
	}
}

func TestResourceConfigsAreRefused(t *testing.T) {
	c, _, _ := cluster(t, 1)
	for _, tt := range []struct {
		r           Resource
		name, value string
		want        error
		says        string
	}{
		{Resource{Group, ""}, "consumer.session.timeout.ms", "50000", ErrInvalidRequest, "by name"},
		{Resource{8, "1"}, "x", "y", ErrInvalidRequest, "by name"},
		{Resource{Group, "g"}, "session.timeout.ms", "50000", ErrInvalidConfig, "unknown"},
		{Resource{Group, "g"}, "consumer.session.timeout.ms", "soon", ErrInvalidConfig, "int"},
		{Resource{Group, "g"}, "consumer.session.timeout.ms", "1000", ErrInvalidConfig, "group.consumer.min.session.timeout.ms; allowed: 45000 or more"},
		{Resource{Group, strings.Repeat("g", 100_000)}, "consumer.session.timeout.ms", "50000", ErrPolicy, "at most 2048"},
		{Resource{Group, "g"}, "consumer.session.timeout.ms", strings.Repeat(" ", 100_000) + "50000", ErrPolicy, "at most 2048"},
		{Resource{ClientMetrics, "m"}, "interval.ms", "1", ErrInvalidRequest, "100 to 3600000"},
	} {
		err := c.ReplaceResourceConfigs(context.Background(), tt.r, map[string]string{tt.name: tt.value}, false)
		if !errors.Is(err, tt.want) || !strings.Contains(err.Error(), tt.says) {
			t.Errorf("%s=%s of %v: %v", tt.name, tt.value, tt.r, err)
		}
	}
	if err := c.AlterResourceConfigs(context.Background(), Resource{Group, "g"},
		[]ConfigOp{{ConfigAppend, "consumer.session.timeout.ms", "1"}}, nil, false); !errors.Is(err, ErrInvalidConfig) {
		t.Errorf("append to a number: %v", err)
	}
}
