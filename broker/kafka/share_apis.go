package kafka

import (
	"maps"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareAPIs are the lines of apiTable about share groups (KIP-932).
func (s *Server) shareAPIs() []api {
	return []api{
		{key: int16(kmsg.ShareGroupHeartbeat), min: 1, max: 1, handle: s.group},
		{key: int16(kmsg.ShareGroupDescribe), min: 1, max: 1, handle: s.group, grows: true},
		{key: int16(kmsg.ShareFetch), min: 1, max: 2, handle: on(s.shareFetch), waits: true},
		{key: int16(kmsg.ShareAcknowledge), min: 1, max: 2, handle: on(s.shareAcknowledge)},
		{key: int16(kmsg.DescribeShareGroupOffsets), min: 0, max: 1, handle: on(s.describeShareOffsets), grows: true},
		{key: int16(kmsg.AlterShareGroupOffsets), min: 0, max: 0, handle: s.group},
		{key: int16(kmsg.DeleteShareGroupOffsets), min: 0, max: 0, handle: s.group},
	}
}

func allSchemas() map[kmsg.Key]string {
	all := schemaText()
	maps.Copy(all, shareSchemas())
	maps.Copy(all, streamsSchemas())
	return all
}

// shareSchemas are the lines of schemaText about share groups.
func shareSchemas() map[kmsg.Key]string {
	return map[kmsg.Key]string{
		kmsg.ShareGroupHeartbeat:       "s s i s [ s ]",
		kmsg.ShareGroupDescribe:        "[ g ] b",
		kmsg.ShareFetch:                "s s i i i i i i 2+:b 2+:b { u { i { q q [ b ] } } } { u [ p ] }",
		kmsg.ShareAcknowledge:          "s s i 2+:b { u { i { q q [ b ] } } }",
		kmsg.DescribeShareGroupOffsets: "{ s { s [ p ] } }",
		kmsg.AlterShareGroupOffsets:    "s { s { i q } }",
		kmsg.DeleteShareGroupOffsets:   "s { s }",
	}
}
