package kafka

import (
	"context"
	"io"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/group"
	"tidewater/internal/limit/memory"
	"tidewater/internal/testrace"
)

// scriptedGroups is a coordinator whose answers a test fills in.
type scriptedGroups struct {
	Groups
	fill func(kmsg.Response)
}

func (g scriptedGroups) Do(_ context.Context, _ group.Client, req kmsg.Request) (kmsg.Response, error) {
	resp := req.ResponseKind()
	g.fill(resp)
	return resp, nil
}

// Of two large groups and a small one, the second does not fit.
func TestDescriptionsOfGroupsFitIntoThePoolOfAnswers(t *testing.T) {
	add := func(to reflect.Value, field string) reflect.Value {
		list := to.FieldByName(field)
		list.Set(reflect.Append(list, reflect.Zero(list.Type().Elem())))
		return list.Index(list.Len() - 1)
	}
	c := open(t, func(c *Config) {
		c.Memory = pools(memory.Sizes{memory.Answers: 1 << 20})
		c.Groups = scriptedGroups{fill: func(resp kmsg.Response) {
			for _, n := range []int{600 << 10, 600 << 10, 1} {
				add(add(reflect.ValueOf(resp).Elem(), "Groups"), "Members").FieldByName("ClientID").SetString(strings.Repeat("x", n))
			}
		}}
	}).dial(t)
	for _, req := range []kmsg.Request{&kmsg.DescribeGroupsRequest{Version: 6}, &kmsg.ConsumerGroupDescribeRequest{},
		&kmsg.ShareGroupDescribeRequest{Version: 1}, &kmsg.StreamsGroupDescribeRequest{}} {
		c.send(frameOf(1, req))
		groups := reflect.ValueOf(c.answer(1, req)).Elem().FieldByName("Groups")
		for i, want := range []int16{0, kerr.MessageTooLarge.Code, 0} {
			code, members := groups.Index(i).FieldByName("ErrorCode").Int(), groups.Index(i).FieldByName("Members").Len()
			if int16(code) != want || (members > 0) != (want == 0) {
				t.Errorf("%T: group %d has code %d and %d members", req, i, code, members)
			}
		}
	}
}

func TestLargeAnswerNeedsFreeMemory(t *testing.T) {
	var resident, size atomic.Int64
	w := open(t, func(c *Config) {
		c.Memory = memory.New(1<<30, memory.Sizes{memory.Answers: 8 << 20})
		c.Memory.Measure(resident.Load, func() {})
		c.Groups = scriptedGroups{fill: func(r kmsg.Response) {
			r.(*kmsg.OffsetFetchResponse).Groups = []kmsg.OffsetFetchResponseGroup{{Group: strings.Repeat("x", int(size.Load()))}}
		}}
	})
	for _, step := range []struct {
		residentMiB, answerKiB int64
		answered               bool
	}{{0, 4096, true}, {1000, 1500, true}, {1000, 4096, false}} {
		resident.Store(step.residentMiB << 20)
		size.Store(step.answerKiB << 10)
		time.Sleep(2 * time.Millisecond) // the last measurement expires
		c := w.dial(t)
		c.send(frameOf(1, &kmsg.OffsetFetchRequest{Version: 8}))
		if _, err := io.ReadFull(c, make([]byte, 4)); (err == nil) != step.answered {
			t.Errorf("%+v: %v", step, err)
		}
		c.Close()
	}
}

func TestDescribeConfigsTakesAboutItsEstimate(t *testing.T) {
	const each = 200
	var resident atomic.Int64
	w := open(t, func(c *Config) {
		c.Memory = memory.New(1<<30, memory.Sizes{memory.Answers: 8 << 20})
		c.Memory.Measure(resident.Load, func() {})
		c.BrokerConfigs = func() []BrokerConfig { return make([]BrokerConfig, 1000) }
	})
	req := &kmsg.DescribeConfigsRequest{Version: 4, IncludeSynonyms: true}
	for i := range each {
		name := strconv.Itoa(i)
		w.topic(t, name, 1)
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name},
			kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: name})
	}
	ask := func() error {
		c := w.dial(t)
		defer c.Close()
		c.send(frameOf(1, req))
		_, err := io.ReadFull(c, make([]byte, 4))
		return err
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := ask()
	runtime.ReadMemStats(&after)
	if got := (after.TotalAlloc - before.TotalAlloc) / (2 * each); err != nil || got > 2*answerResourceBytes && !testrace.Enabled {
		t.Errorf("a resource takes %d bytes: %v", got, err)
	}
	if resident.Store(1000 << 20); ask() == nil {
		t.Error("the broker answers without free memory")
	}
}
