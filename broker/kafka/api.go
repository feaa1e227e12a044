package kafka

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/kafkawire"
)

// api is a row of the table of supported APIs.
type api struct {
	name     string
	key      int16
	min, max int16 // advertised versions
	// flexibleFrom is the first version with compact types and tags.
	flexibleFrom int16
	// waits marks requests that wait on purpose, or can take long. They are cut short when the client
	// closes its side or the server drains.
	waits bool
	// here marks requests that the connection's own loop handles, without a coordinator or the
	// controller. Their time counts for the client's request_percentage.
	here bool
	// grows marks answers whose size depends on the cluster and not on the request. They are built when
	// there is memory for them (answer_memory.go).
	grows bool
	// changes marks requests that the controller carries out. Their number is limited (memory.go).
	changes bool
	handle  handler
	schema  kafkawire.Layout
}

// handler answers one request. It runs on the connection's writer loop. ctx
// ends with the connection.
type handler func(ctx context.Context, r *request) kmsg.Response

func (a *api) flexible(version int16) bool { return version >= a.flexibleFrom }

// on adapts a method that takes the concrete type of its request.
func on[Q kmsg.Request](h func(context.Context, *request, Q) kmsg.Response) handler {
	return func(ctx context.Context, r *request) kmsg.Response { return h(ctx, r, r.msg.(Q)) }
}

// apiTable lists the supported APIs. The highest versions are those of Apache Kafka 4.4. Produce,
// Fetch and logins are handled in exchange.go.
func (s *Server) apiTable() map[int16]*api {
	list := slices.Concat(s.securityAPIs(), s.streamsAPIs(), s.shareAPIs(), []api{
		{key: int16(kmsg.Produce), min: 0, max: 13},
		{key: int16(kmsg.Fetch), min: 4, max: 18},
		{key: int16(kmsg.ListOffsets), min: 1, max: 11, handle: on(s.listOffsets), here: true, waits: true},
		{key: int16(kmsg.Metadata), min: 0, max: 13, handle: on(s.metadata), here: true},
		{key: int16(kmsg.OffsetCommit), min: 2, max: 10, handle: s.group},
		{key: int16(kmsg.OffsetFetch), min: 1, max: 10, handle: s.group, grows: true},
		{key: int16(kmsg.FindCoordinator), min: 0, max: 6, handle: on(s.findCoordinator), here: true},
		{key: int16(kmsg.JoinGroup), min: 0, max: 9, handle: s.group, waits: true},
		{key: int16(kmsg.Heartbeat), min: 0, max: 4, handle: s.group},
		{key: int16(kmsg.LeaveGroup), min: 0, max: 5, handle: s.group},
		{key: int16(kmsg.SyncGroup), min: 0, max: 5, handle: s.group, waits: true},
		{key: int16(kmsg.DescribeGroups), min: 0, max: 6, handle: s.group, grows: true},
		{key: int16(kmsg.ListGroups), min: 0, max: 5, handle: s.group, grows: true},
		{key: int16(kmsg.SASLHandshake), min: 0, max: 1},
		{key: int16(kmsg.SASLAuthenticate), min: 0, max: 2},
		{key: int16(kmsg.ApiVersions), min: 0, max: 5, handle: on(s.apiVersions), here: true},
		{key: int16(kmsg.CreateTopics), min: 2, max: 7, handle: on(s.createTopics), changes: true},
		{key: int16(kmsg.DeleteTopics), min: 1, max: 6, handle: on(s.deleteTopics), changes: true},
		{key: int16(kmsg.DeleteRecords), min: 0, max: 2, handle: on(s.deleteRecords)},
		{key: int16(kmsg.InitProducerID), min: 0, max: 5, handle: on(s.initProducerID)},
		{key: int16(kmsg.AddPartitionsToTxn), min: 0, max: 5, handle: on(s.addPartitionsToTxn)},
		{key: int16(kmsg.AddOffsetsToTxn), min: 0, max: 4, handle: on(s.addOffsetsToTxn)},
		{key: int16(kmsg.EndTxn), min: 0, max: 5, handle: on(s.endTxn)},
		{key: int16(kmsg.WriteTxnMarkers), min: 1, max: 2, handle: on(s.writeTxnMarkers)},
		{key: int16(kmsg.TxnOffsetCommit), min: 0, max: 6, handle: on(s.txnOffsetCommit)},
		{key: int16(kmsg.DescribeProducers), min: 0, max: 0, handle: on(s.describeProducers), here: true, grows: true},
		{key: int16(kmsg.DescribeTransactions), min: 0, max: 0, handle: on(s.describeTransactions), grows: true},
		{key: int16(kmsg.ListTransactions), min: 0, max: 2, handle: on(s.listTransactions), grows: true},
		{key: int16(kmsg.OffsetForLeaderEpoch), min: 2, max: 4, handle: on(s.offsetForLeaderEpoch), here: true},
		{key: int16(kmsg.DescribeConfigs), min: 1, max: 4, handle: on(s.describeConfigs), here: true},
		{key: int16(kmsg.AlterConfigs), min: 0, max: 2, handle: on(s.alterConfigs), changes: true},
		{key: int16(kmsg.AlterReplicaLogDirs), min: 1, max: 2, handle: on(s.alterReplicaLogDirs)},
		{key: int16(kmsg.DescribeLogDirs), min: 1, max: 5, handle: on(s.describeLogDirs), here: true, grows: true},
		{key: int16(kmsg.CreatePartitions), min: 0, max: 3, handle: on(s.createPartitions), changes: true},
		{key: int16(kmsg.DeleteGroups), min: 0, max: 3, handle: s.group},
		{key: int16(kmsg.ElectLeaders), min: 0, max: 2, handle: on(s.electLeaders), changes: true},
		{key: int16(kmsg.AlterPartitionAssignments), min: 0, max: 1, handle: on(s.alterReassignments), changes: true},
		{key: int16(kmsg.ListPartitionReassignments), min: 0, max: 0, handle: on(s.listReassignments), here: true, grows: true},
		{key: int16(kmsg.UnregisterBroker), min: 0, max: 0, handle: on(s.unregisterBroker), changes: true},
		{key: int16(kmsg.IncrementalAlterConfigs), min: 0, max: 1, handle: on(s.incrementalAlterConfigs), changes: true},
		{key: int16(kmsg.OffsetDelete), min: 0, max: 0, handle: s.group},
		{key: int16(kmsg.DescribeQuorum), min: 0, max: 2, handle: on(s.describeQuorum), grows: true},
		{key: int16(kmsg.UpdateFeatures), min: 0, max: 2, handle: on(s.updateFeatures), changes: true},
		{key: int16(kmsg.Envelope), min: 0, max: 0, handle: on(envelope), waits: true, grows: true},
		{key: int16(kmsg.DescribeCluster), min: 0, max: 2, handle: on(s.describeCluster), here: true},
		{key: int16(kmsg.ListConfigResources), min: 0, max: 1, handle: on(s.listConfigResources), here: true, grows: true},
		{key: int16(kmsg.DescribeTopicPartitions), min: 0, max: 0, handle: on(s.describeTopicPartitions), here: true, grows: true},
		{key: int16(kmsg.AddRaftVoter), min: 0, max: 1, handle: on(s.addRaftVoter)},
		{key: int16(kmsg.RemoveRaftVoter), min: 0, max: 0, handle: on(s.removeRaftVoter)},
		{key: int16(kmsg.UnregisterController), min: 0, max: 0, handle: on(s.unregisterController)},
		{key: int16(kmsg.ConsumerGroupHeartbeat), min: 0, max: 1, handle: s.group},
		{key: int16(kmsg.ConsumerGroupDescribe), min: 0, max: 1, handle: s.group, grows: true},
	})
	schemas := allSchemas()
	table := make(map[int16]*api, len(list))
	for i := range list {
		a := &list[i]
		a.name = apiName(a.key)
		a.flexibleFrom = firstFlexible(a.key, a.max)
		a.schema = kafkawire.Parse(schemas[kmsg.Key(a.key)])
		table[a.key] = a
	}
	return table
}

// securityAPIs are the APIs for users, ACLs, quotas and delegation tokens.
func (s *Server) securityAPIs() []api {
	return []api{
		{key: int16(kmsg.DescribeACLs), min: 1, max: 3, handle: on(s.describeACLs), here: true, grows: true},
		{key: int16(kmsg.CreateACLs), min: 1, max: 3, handle: on(s.createACLs), changes: true},
		{key: int16(kmsg.DeleteACLs), min: 1, max: 3, handle: on(s.deleteACLs), changes: true},
		{key: int16(kmsg.CreateDelegationToken), min: 1, max: 3, handle: on(s.createToken), changes: true},
		{key: int16(kmsg.RenewDelegationToken), min: 1, max: 2, handle: on(s.renewToken), changes: true},
		{key: int16(kmsg.ExpireDelegationToken), min: 1, max: 2, handle: on(s.expireToken), changes: true},
		{key: int16(kmsg.DescribeDelegationToken), min: 1, max: 3, handle: on(s.describeTokens), here: true, grows: true},
		{key: int16(kmsg.DescribeClientQuotas), min: 0, max: 1, handle: on(s.describeQuotas), here: true, grows: true},
		{key: int16(kmsg.AlterClientQuotas), min: 0, max: 1, handle: on(s.alterQuotas), changes: true},
		{key: int16(kmsg.DescribeUserSCRAMCredentials), min: 0, max: 0, handle: on(s.describeSCRAM), here: true, grows: true},
		{key: int16(kmsg.AlterUserSCRAMCredentials), min: 0, max: 0, handle: on(s.alterSCRAM), changes: true},
	}
}

func firstFlexible(key, max int16) int16 {
	req := kmsg.RequestForKey(key)
	for v := range max + 1 {
		req.SetVersion(v)
		if req.IsFlexible() {
			return v
		}
	}
	return max + 1
}
