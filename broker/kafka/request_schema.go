package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// schemaText returns the layout of each request, in the notation of kafkawire.Parse.
func schemaText() map[kmsg.Key]string {
	return map[kmsg.Key]string{
		kmsg.Fetch: "0-14:i i i i b 7+:i 7+:i { 0-12:s 13+:u { i 9+:i q 12+:i 5+:q i } } " +
			"7+:{ 0-12:s 13+:u [ p ] } 11+:s < 1 i q t >",
		kmsg.ListOffsets:             "i 2+:b { s { i 4+:i q } } 10+:i",
		kmsg.Metadata:                "{ 10+:u s } 4+:b 8-10:b 8+:b",
		kmsg.OffsetCommit:            "s i s 7+:s 2-4:q { 0-9:s 10+:u { i q 6+:i s } }",
		kmsg.OffsetFetch:             "0-7:s 0-7:{ s [ p ] } 8+:{ s 9+:s 9+:i { 0-9:s 10+:u [ p ] } } 7+:b",
		kmsg.FindCoordinator:         "0-3:s 1+:b 4+:[ s ]",
		kmsg.JoinGroup:               "s i 1+:i s 5+:s s { s y } 8+:s",
		kmsg.Heartbeat:               "s i s 3+:s",
		kmsg.LeaveGroup:              "s 0-2:s 3+:{ s s 5+:s }",
		kmsg.SyncGroup:               "s i s 3+:s 5+:s 5+:s { s y }",
		kmsg.DescribeGroups:          "[ g ] 3+:b",
		kmsg.ListGroups:              "4+:[ s ] 5+:[ s ]",
		kmsg.SASLHandshake:           "s",
		kmsg.SASLAuthenticate:        "y",
		kmsg.ApiVersions:             "3+:s 3+:s 5+:s 5+:i",
		kmsg.CreateTopics:            "{ s i h { i [ i ] } { s v } } i 1+:b",
		kmsg.DeleteTopics:            "0-5:[ s ] 6+:{ s u } i",
		kmsg.DeleteRecords:           "{ s { i q } } i",
		kmsg.InitProducerID:          "s i 3+:q 3+:h",
		kmsg.AddPartitionsToTxn:      "0-3:s 0-3:q 0-3:h 0-3:{ s [ p ] } 4+:{ s q h b { s [ p ] } }",
		kmsg.AddOffsetsToTxn:         "s q h s",
		kmsg.EndTxn:                  "s q h b",
		kmsg.WriteTxnMarkers:         "{ q h b { s [ p ] } i 2+:b }",
		kmsg.TxnOffsetCommit:         "s s q h 3+:i 3+:s 3+:s { 0-5:s 6+:u { i q 2+:i s } }",
		kmsg.DescribeProducers:       "{ s [ p ] }",
		kmsg.DescribeTransactions:    "[ g ]",
		kmsg.ListTransactions:        "[ s ] [ q ] 1+:q 2+:s",
		kmsg.OffsetForLeaderEpoch:    "3+:i { s { i i i } }",
		kmsg.DescribeACLs:            "b s 1+:b s s b b",
		kmsg.CreateACLs:              "{ b s 1+:b s s b b }",
		kmsg.DeleteACLs:              "{ b s 1+:b s s b b }",
		kmsg.DescribeConfigs:         "{ b s [ s ] } b 3+:b",
		kmsg.AlterConfigs:            "{ b s { s v } } b",
		kmsg.AlterReplicaLogDirs:     "{ s { s [ p ] } }",
		kmsg.DescribeLogDirs:         "{ s [ p ] }",
		kmsg.CreatePartitions:        "{ s i { [ i ] } } i b",
		kmsg.DeleteGroups:            "[ s ]",
		kmsg.IncrementalAlterConfigs: "{ b s { s b v } } b",
		kmsg.OffsetDelete:            "s { s { i } }",
		kmsg.DescribeCluster:         "b 1+:b 2+:b",
		kmsg.ConsumerGroupHeartbeat:  "s s i s s i [ s ] 1+:s s { u [ p ] }",
		kmsg.ConsumerGroupDescribe:   "[ g ] b",

		kmsg.ElectLeaders:                 "1+:b { s [ p ] } i",
		kmsg.AlterPartitionAssignments:    "i 1+:b { s { i [ i ] } }",
		kmsg.ListPartitionReassignments:   "i { s [ p ] }",
		kmsg.UnregisterBroker:             "i",
		kmsg.DescribeQuorum:               "{ s { i } }",
		kmsg.UpdateFeatures:               "i { s h b } 1+:b",
		kmsg.ListConfigResources:          "1+:[ b ]",
		kmsg.DescribeTopicPartitions:      "{ s } i ( s i )",
		kmsg.AddRaftVoter:                 "s i i u { s s h } 1+:b",
		kmsg.RemoveRaftVoter:              "s i u",
		kmsg.UnregisterController:         "i",
		kmsg.Envelope:                     "y y y",
		kmsg.DescribeClientQuotas:         "{ s b s } b",
		kmsg.AlterClientQuotas:            "{ { s s } { s q b } } b",
		kmsg.DescribeUserSCRAMCredentials: "{ s }",
		kmsg.AlterUserSCRAMCredentials:    "{ s b } { s b i y y }",
		kmsg.CreateDelegationToken:        "3+:s 3+:s { s s } q",
		kmsg.RenewDelegationToken:         "y q",
		kmsg.ExpireDelegationToken:        "y q",
		kmsg.DescribeDelegationToken:      "{ s s }",
	}
}

// namedMax limits how many things a request can name: partitions, topics, groups, and all other
// structs and strings. The largest clusters have fewer. For each name, even of one byte, the answer
// can have some hundred bytes.
const namedMax = 1 << 18

// checkSchema checks a request's body before kmsg decodes it, and counts what it names.
func (a *api) checkSchema(version int16, body []byte) (named int, err error) {
	named, _, ok := a.schema.Weigh(version, a.flexible(version), body, namedMax)
	if !ok {
		return 0, fmt.Errorf("%w: body of %s v%d", errMalformed, a.name, version)
	}
	return named, nil
}
