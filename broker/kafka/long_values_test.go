package kafka

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A closed connection would make clients retry for half a minute, and then report only an EOF.
func TestLongValuesOfPropertiesGetAnError(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	c, long := w.dial(t), strings.Repeat("x", 200_000)
	const name, topic = "tidewater.iceberg.json.schema", kmsg.ConfigResourceTypeTopic
	for _, req := range []kmsg.Request{
		&kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{
			{Topic: "new", NumPartitions: 1, ReplicationFactor: 1, Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: name, Value: &long}}},
		}},
		&kmsg.AlterConfigsRequest{Version: 2, Resources: []kmsg.AlterConfigsRequestResource{
			{ResourceType: topic, ResourceName: "t", Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: name, Value: &long}}},
		}},
		&kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{
			{ResourceType: topic, ResourceName: "t", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &long}}},
		}},
	} {
		c.send(frameOf(1, req))
		var code int16
		var message *string
		switch resp := c.answer(1, req).(type) {
		case *kmsg.CreateTopicsResponse:
			code, message = resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage
		case *kmsg.AlterConfigsResponse:
			code, message = resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage
		case *kmsg.IncrementalAlterConfigsResponse:
			code, message = resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage
		}
		if code != kerr.InvalidConfig.Code || !strings.Contains(*message, "32767 bytes") {
			t.Errorf("%s: code %d", apiName(req.Key()), code)
		}
		if cutLongValues(req); len(long) != valueBytesMax+1 {
			t.Errorf("%s keeps %d bytes", apiName(req.Key()), len(long))
		}
		long += long
	}
}
