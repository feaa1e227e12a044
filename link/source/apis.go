package source

import (
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// api is a request that a link may send.
type api struct {
	newest   int16  // version
	response string // its layout up to that version, in the notation of package kafkawire
	lists    bool   // the response can be large though the request is small
	writes   bool   // it changes the source
}

var apis = map[kmsg.Key]api{
	kmsg.ApiVersions:      {newest: 3, response: "h { h h h } 1+:i < 0 { s h h } > < 2 { s h h } >"},
	kmsg.SASLHandshake:    {newest: 1, response: "h [ s ]"},
	kmsg.SASLAuthenticate: {newest: 2, response: "h s y 1+:q"},
	kmsg.Metadata: {lists: true, newest: 12, response: "3+:i { i s i 1+:s } 2+:s 1+:i " +
		"{ h s 10+:u 1+:b { h i i 7+:i [ i ] [ i ] 5+:[ i ] } 8+:i } 8-10:i"},
	kmsg.Fetch: {lists: true, newest: 13, response: "1+:i 7+:h 7+:i { 0-12:s 13+:u { i h q 4+:q 5+:q 4+:{ q q } 11+:i y " +
		"< 0 i q t > < 1 i i t > < 2 q i t > } } < 0 { i s i s } >"},
	kmsg.ListOffsets:          {newest: 6, response: "2+:i { s { i h 0-0:[ q ] 1+:q 1+:q 4+:i } }"},
	kmsg.OffsetForLeaderEpoch: {newest: 4, response: "2+:i { s { h i 1+:i q } }"},
	kmsg.DescribeConfigs:      {lists: true, newest: 4, response: "i { h s b s { s s b b b 1+:{ s s b } 3+:b 3+:s } }"},
	kmsg.DescribeLogDirs:      {lists: true, newest: 2, response: "i { h s { s { i q q b } } }"},
	kmsg.DescribeProducers:    {lists: true, newest: 0, response: "i { s { i h s { q i i q i q } } }"},
	kmsg.DescribeACLs:         {lists: true, newest: 2, response: "i h s { b s 1+:b { s s b b } }"},
	kmsg.FindCoordinator:      {newest: 4, response: "1+:i 0-3:h 1-3:s 0-3:i 0-3:s 0-3:i 4+:{ s i s i h s }"},
	kmsg.ListGroups:           {lists: true, newest: 4, response: "1+:i h { s s 4+:s }"},
	kmsg.DescribeGroups:       {lists: true, newest: 5, response: "1+:i { h s s s s { s 4+:s s s y y } 3+:i }"},
	kmsg.OffsetFetch:          {lists: true, newest: 8, response: "3+:i 0-7:{ s { i q 5+:i s h } } 2-7:h 8+:{ s { s { i q i s h } } h }"},

	kmsg.IncrementalAlterConfigs: {writes: true, newest: 1, response: "i { h s b s }"},
	kmsg.InitProducerID:          {writes: true, newest: 4, response: "i h q h"},
	kmsg.Produce:                 {writes: true, newest: 8, response: "{ s { i h q 2+:q 5+:q 8+:{ i s } 8+:s } } 1+:i"},
	kmsg.WriteTxnMarkers:         {writes: true, newest: 1, response: "{ q { s { i h } } }"},
	kmsg.OffsetCommit:            {writes: true, newest: 8, response: "3+:i { s { i h } }"},
}

// newestVersions returns the requests that a client may send. franz-go refuses all others.
func newestVersions(writes bool) *kversion.Versions {
	var versions kversion.Versions
	for key, a := range apis {
		if writes || !a.writes {
			versions.SetMaxKeyVersion(key.Int16(), a.newest)
		}
	}
	return &versions
}
