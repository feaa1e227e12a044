package kafka

import (
	"fmt"
	"reflect"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// limitDescriptions replaces the descriptions of groups that do not fit into bytesMax with errors.
// A description repeats the name of a topic for each member, so its encoding can have five times
// the size of the group. Other answers stay as they are.
func limitDescriptions(resp kmsg.Response, bytesMax int) {
	code := kerr.MessageTooLarge.Code
	switch r := resp.(type) {
	case *kmsg.DescribeGroupsResponse:
		limitGroups(r.Groups, bytesMax, func(g *kmsg.DescribeGroupsResponseGroup, why *string) {
			*g = kmsg.DescribeGroupsResponseGroup{Group: g.Group, ErrorCode: code, ErrorMessage: why}
			g.Default()
		})
	case *kmsg.ConsumerGroupDescribeResponse:
		limitGroups(r.Groups, bytesMax, func(g *kmsg.ConsumerGroupDescribeResponseGroup, why *string) {
			*g = kmsg.ConsumerGroupDescribeResponseGroup{Group: g.Group, ErrorCode: code, ErrorMessage: why}
			g.Default()
		})
	case *kmsg.ShareGroupDescribeResponse:
		limitGroups(r.Groups, bytesMax, func(g *kmsg.ShareGroupDescribeResponseGroup, why *string) {
			*g = kmsg.ShareGroupDescribeResponseGroup{GroupID: g.GroupID, ErrorCode: code, ErrorMessage: why}
			g.Default()
		})
	case *kmsg.StreamsGroupDescribeResponse:
		limitGroups(r.Groups, bytesMax, func(g *kmsg.StreamsGroupDescribeResponseGroup, why *string) {
			*g = kmsg.StreamsGroupDescribeResponseGroup{Group: g.Group, ErrorCode: code, ErrorMessage: why}
			g.Default()
		})
	}
}

func limitGroups[G any](groups []G, bytesMax int, replace func(g *G, why *string)) {
	why := fmt.Sprintf("The descriptions exceed %d MiB. Describe fewer groups at once, or raise 'memory'.", bytesMax>>20)
	left := bytesMax
	for i := range groups {
		if n := encodedBytesMax(reflect.ValueOf(&groups[i])); n <= left {
			left -= n
		} else {
			replace(&groups[i], &why)
		}
	}
}
