package kafka

import (
	"fmt"
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// valueBytesMax is the longest value of a property that all versions of DescribeConfigs can return.
// Any other string of more bytes closes the connection, as in Kafka. But a JSON Schema easily has
// more, and its user needs an error that says so.
const valueBytesMax = math.MaxInt16

// cutLongValues shortens the values of properties to one byte more than valueBytesMax. So
// checkValueLength still refuses them, and neither a waiting request nor the audit log keeps more.
func cutLongValues(msg kmsg.Request) {
	cut := func(value *string) {
		if value != nil && len(*value) > valueBytesMax {
			*value = strings.Clone((*value)[:valueBytesMax+1])
		}
	}
	switch m := msg.(type) {
	case *kmsg.CreateTopicsRequest:
		for _, t := range m.Topics {
			for _, c := range t.Configs {
				cut(c.Value)
			}
		}
	case *kmsg.AlterConfigsRequest:
		for _, r := range m.Resources {
			for _, c := range r.Configs {
				cut(c.Value)
			}
		}
	case *kmsg.IncrementalAlterConfigsRequest:
		for _, r := range m.Resources {
			for _, c := range r.Configs {
				cut(c.Value)
			}
		}
	}
}

func checkValueLength(name, value string) error {
	if len(value) <= valueBytesMax {
		return nil
	}
	remedy := "shorten it"
	if name == "tidewater.iceberg.json.schema" {
		remedy = "remove descriptions and spaces, or put the schema into the schema registry and produce values that name it"
	}
	return refuse(kerr.InvalidConfig, fmt.Sprintf("the value of %.200s exceeds the %d bytes that Kafka's protocol allows: %s", name, valueBytesMax, remedy))
}
