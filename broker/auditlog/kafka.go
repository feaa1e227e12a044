package auditlog

import (
	"cmp"
	"iter"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// KafkaCall is a Kafka request with its response.
type KafkaCall struct {
	Actor   Actor
	Request kmsg.Request
	// Response is nil if the broker closes the connection instead.
	Response kmsg.Response
	// TopicName returns the name of a topic, or else its id as text.
	TopicName func(id [16]byte) string
}

// kafkaAPIs has a function for each Kafka API that changes the cluster. A test in broker/kafka
// fails for an API that is neither here nor in its list of exceptions.
var kafkaAPIs = map[kmsg.Key]func(*describer){
	kmsg.CreateTopics:              on(createTopics),
	kmsg.DeleteTopics:              on(deleteTopics),
	kmsg.DeleteRecords:             on(deleteRecords),
	kmsg.CreatePartitions:          on(createPartitions),
	kmsg.AlterConfigs:              on(replaceConfigs),
	kmsg.IncrementalAlterConfigs:   on(alterConfigs),
	kmsg.AlterPartitionAssignments: on(reassign),
	kmsg.AlterReplicaLogDirs:       on(moveToDirs),
	kmsg.ElectLeaders:              on(electLeaders),
	kmsg.WriteTxnMarkers:           on(endTransactions),
	kmsg.UpdateFeatures:            on(updateFeatures),
	kmsg.UnregisterBroker:          on(unregisterBroker),
	kmsg.AddRaftVoter:              on(addVoter),
	kmsg.RemoveRaftVoter:           on(removeVoter),
	kmsg.UnregisterController:      on(unregisterController),
	kmsg.CreateACLs:                on(createACLs),
	kmsg.DeleteACLs:                on(deleteACLs),
	kmsg.AlterUserSCRAMCredentials: on(alterUsers),
	kmsg.AlterClientQuotas:         on(alterQuotas),
	kmsg.CreateDelegationToken:     on(createToken),
	kmsg.RenewDelegationToken:      on(renewToken),
	kmsg.ExpireDelegationToken:     on(expireToken),
	kmsg.DeleteGroups:              on(deleteGroups),
	kmsg.OffsetCommit:              on(setOffsets),
	kmsg.OffsetDelete:              on(deleteOffsets),
	kmsg.LeaveGroup:                on(removeMembers),
	kmsg.AlterShareGroupOffsets:    on(setShareOffsets),
	kmsg.DeleteShareGroupOffsets:   on(deleteShareOffsets),
}

// RecordsKafka reports whether requests of a Kafka API can have events.
func RecordsKafka(key int16) bool { return kafkaAPIs[kmsg.Key(key)] != nil }

// KafkaEvents returns an event for each resource that a request changes or tries to change. There
// is none for a request that only validates, or that the client has to send to another broker.
func KafkaEvents(call KafkaCall) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		if describe := kafkaAPIs[kmsg.Key(call.Request.Key())]; describe != nil {
			describe(&describer{KafkaCall: call, yield: yield, results: map[string]*result{}, answers: map[itemKey][]*result{}})
		}
	}
}

// on adapts a function that takes the concrete types of a request and its response.
func on[Q kmsg.Request, R kmsg.Response](describe func(*describer, Q, R)) func(*describer) {
	return func(d *describer) {
		response := d.Response
		if response == nil {
			response = d.Request.ResponseKind()
		}
		describe(d, d.Request.(Q), response.(R))
	}
}

// describer turns a call into events. A function of kafkaAPIs first notes the results that the
// response has, and then emits an event for each resource of the request.
type describer struct {
	KafkaCall
	yield   func(Event) bool
	stopped bool
	results map[string]*result    // of resources that the response has once
	answers map[itemKey][]*result // of parts that it has as often as the request (request_items.go)
}

// result is what a response says about a resource, or about a part of it.
type result struct {
	code    int16
	message string
}

// resultOf returns the result for one error code.
func resultOf(code int16, message *string) *result {
	return &result{code, *cmp.Or(message, new(string))}
}

// failed reports whether there is a result, and it has an error.
func (r *result) failed() bool { return r != nil && r.code != 0 }

// note stores the result of a resource.
func (d *describer) note(key string, code int16, message *string) {
	d.results[key] = resultOf(code, message)
}

// resultFor returns the noted result of a resource, unless the whole request has an error code.
func (d *describer) resultFor(key string, code int16, message *string) *result {
	if code != 0 {
		return resultOf(code, message)
	}
	return d.results[key]
}

// outcomeOfCode returns the outcome for an error code other than 0. It is empty if the code sends
// the client to another broker, which then records the change.
func outcomeOfCode(code int16) Outcome {
	switch err := kerr.TypedErrorForCode(code); {
	case strings.HasSuffix(err.Message, "AUTHORIZATION_FAILED"), err == kerr.DelegationTokenOwnerMismatch, err == kerr.DelegationTokenRequestNotAllowed:
		return Denied
	case err == kerr.RequestTimedOut, err == kerr.UnknownServerError, err == kerr.CoordinatorNotAvailable:
		return Unknown
	case err == kerr.NotController, err == kerr.NotCoordinator, err == kerr.NotLeaderForPartition, err == kerr.CoordinatorLoadInProgress:
		return ""
	}
	return Failed
}

// emit yields an event. The noun of the action is the type of the resource. r is nil if the
// response says nothing about the resource: then the request had nothing to change in it.
func (d *describer) emit(action, name string, details Details, r *result) {
	noun, _, _ := strings.Cut(action, ".")
	e := Event{Actor: d.Actor, Action: action, Resource: Resource{noun, name}, Details: details, Outcome: Success}
	switch {
	case d.Response == nil:
		e.Outcome, e.Error = Unknown, "the connection ended before the response"
	case r == nil:
		return
	case r.failed():
		if e.Error = kerr.TypedErrorForCode(r.code).Message; r.message != "" {
			e.Error += ": " + r.message
		}
		e.Outcome = outcomeOfCode(r.code)
	}
	d.stopped = d.stopped || e.Outcome != "" && !d.yield(e)
}
