package rpc

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/peer"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// The calls that brokers make and answer. A new call gets the next number, a row in
// docs/formats/rpc.md and a line in TestMessagesKeepTheirBytes.
var (
	// Ends asks how far the bucket holds the partitions that a broker leads.
	Ends = Call[EndsRequest, EndsAnswer]{0x40, endsRequest, endsAnswer}
	// Table tells the leaders of a table's partitions how far the table is. The answer is that of
	// Ends.
	Table = Call[EndsRequest, EndsAnswer]{0x41, endsRequest, endsAnswer}
	// Forget has a coordinator delete its groups' offsets in topics, which it names.
	Forget = Call[[]string, None]{0x43, names, none}
	// Read reads committed, stable records of a log that a broker leads.
	Read = Call[ReadRequest, logio.ReadResult]{0x44, readRequest, readAnswer}
	// InStep asks a leader whether the asking broker's replicas keep up. The answer has those of the
	// partitions that the asked broker leads.
	InStep = Call[[]record.PartitionID, map[record.PartitionID]bool]{0x46, partitions, inStepAnswer}
	// Sign does nothing. A broker that answers it, with whatever, is there.
	Sign = Call[None, None]{0x47, none, none}
	// Settled asks for the offset below which a replica is done with tombstones; 0 if it is not there.
	Settled = Call[Replica, record.Offset]{0x48, replica, offset}
	// VerifyPartitions asks a coordinator whether partitions are in a transaction, or has it add them.
	VerifyPartitions = Call[*kmsg.AddPartitionsToTxnRequest, *kmsg.AddPartitionsToTxnResponse]{0x49,
		kafkaMessage(verifyVersion, kmsg.NewPtrAddPartitionsToTxnRequest), kafkaMessage(verifyVersion, kmsg.NewPtrAddPartitionsToTxnResponse)}
	// Mark ends a transaction in partitions that the asked broker leads.
	Mark = Call[*kmsg.WriteTxnMarkersRequest, *kmsg.WriteTxnMarkersResponse]{0x4a,
		kafkaMessage(markVersion, kmsg.NewPtrWriteTxnMarkersRequest), kafkaMessage(markVersion, kmsg.NewPtrWriteTxnMarkersResponse)}
	// TakeShare has the coordinator of a share group hand a share-partition to the asking leader.
	// SaveShare has it store the leader's state. Their bytes are those of docs/formats/share-state.md.
	TakeShare = Call[[]byte, []byte]{0x4b, raw, raw}
	SaveShare = Call[[]byte, []byte]{0x4c, raw, raw}
	// Watermarks asks for the high watermarks of partitions that a broker leads. The answer has the
	// order of the request, and -1 for partitions that others lead.
	Watermarks = Call[[]record.PartitionID, []record.Offset]{0x4d, partitions, watermarks}
	// LogStarts is the same for the first offsets of these logs.
	LogStarts = Call[[]record.PartitionID, []record.Offset]{0x5e, partitions, watermarks}
	// Resolve has the owner of a stopped table carry out an operator's choice: the table's namespace
	// and name, then the choice.
	Resolve = Call[[]string, None]{0x4e, names, none}
	// Schemas has the leader of the schema registry's topic answer a request: its method, URI, body,
	// and the header that says whether the client takes newer fields.
	Schemas = Call[[]string, SchemaAnswer]{0x4f, names, schemaAnswer}
	// Problems asks a broker for its own problems.
	Problems = Call[None, []Problem]{0x50, none, problems}
	// Reach asks whether a broker reaches the bucket; an error means no.
	Reach = Call[None, None]{0x51, none, none}
	// Maintain has the broker that writes a table do a maintenance job: the table's namespace and name,
	// then the job as JSON. The answer is its report as JSON.
	Maintain = Call[[]string, []byte]{0x52, names, raw}
	// CatchUp has the broker that writes a table bring it up to date. Its answer says whether the table
	// has stopped. Both messages are JSON (package broker/tables).
	CatchUp = Call[[]byte, []byte]{0x53, raw, raw}
	// TableTask has a broker write data files for the owner of a busy table. Both messages are JSON
	// (package iceberg/commit).
	TableTask = Call[[]byte, []byte]{0x54, raw, raw}
	// Bill asks for a broker's requests to the store, by topic, as JSON (package broker/admin/bill).
	Bill = Call[None, []byte]{0x55, none, raw}
	// Hurry asks a leader to upload its partitions up to the ends of the marks, since the asking
	// broker's disk runs short of space.
	Hurry = Call[EndsRequest, None]{0x58, endsRequest, none}
	// Trimmed asks for the offset below which a replica has no record on its disk; 0 if it is not
	// there.
	Trimmed = Call[Replica, record.Offset]{0x5c, replica, offset}
	// Role exchanges what two brokers are for: writable, or a read replica and of what. Both messages
	// are JSON.
	Role = Call[[]byte, []byte]{0x68, raw, raw}
	// GroupOffsets asks a broker of a read replica for the committed offsets in a partition of
	// __consumer_offsets that it leads. Both messages are JSON.
	GroupOffsets = Call[[]byte, []byte]{0x69, raw, raw}
	// TopicOffsets reads or adds the offsets in one topic of the groups in a partition of
	// __consumer_offsets. Both messages are JSON (package broker/coordinatorhost).
	TopicOffsets = Call[[]byte, []byte]{0x6a, raw, raw}
	// Kafka has a broker answer a Kafka request of the console. The names are the principal, its IP
	// address, the request, and the principal's groups. Request and answer begin with their length.
	Kafka = Call[[]string, []byte]{0x6c, names, raw}
	// Report asks for what the console shows of a broker. Both messages are JSON (package
	// console/report).
	Report = Call[[]byte, []byte]{0x6d, raw, raw}
	// Enforce waits until a broker applies a topic's policy, and asks which partitions it leads. Both
	// messages are JSON (package broker/policies).
	Enforce = Call[[]byte, []byte]{0x7c, raw, raw}
	// Closed asks whether a broker has closed a topic for its unmount, and where the logs that it leads
	// end. Request and answer are JSON (package recovery/mount).
	Closed = Call[[]byte, []byte]{0x5d, raw, raw}
	// Audit has the leader of __audit_log append events, each of them JSON. The answer follows their
	// commit.
	Audit = Call[[]string, None]{0x74, names, none}
	// TransformKafka is Kafka for a request of a transform.
	TransformKafka = Call[[]string, []byte]{0x7a, names, raw}
	// TransformReport asks for a broker's log lines and counts of a transform. Both messages are JSON
	// (package transform).
	TransformReport = Call[[]byte, []byte]{0x7b, raw, raw}
	// LinkFailure asks why a broker does not copy records for a link. Both messages are JSON strings.
	LinkFailure = Call[[]byte, []byte]{0x6f, raw, raw}
	// LinkGroups has a coordinator copy the offsets of its groups from the source of a link. Both
	// messages are JSON (package link).
	LinkGroups = Call[[]byte, []byte]{0x79, raw, raw}
	// LinkCall has the controller's leader answer a call of `tidewater link`. Both messages are JSON
	// (package link/api).
	LinkCall = Call[[]byte, []byte]{0x75, raw, raw}
	// Consumer passes a request to a consumer instance of the HTTP proxy. Both messages have two names:
	// their fields as JSON (package proxy/internal/consumer), and the HTTP body.
	Consumer = Call[[]string, []string]{0x7e, names, names}
)

// ErrUploadsHeld answers a Table call that asks for an upload which an operator has paused or
// switched off.
var ErrUploadsHeld = &peer.Error{Code: peer.CodeOwn, Text: "uploads are paused or switched off"}

// methodSegments streams a replica's segments to another broker: see AskSegments.
const methodSegments peer.Method = 0x45

// Versions of Kafka's messages that travel between brokers, without their headers.
const (
	verifyVersion = 5 // AddPartitionsToTxn
	markVersion   = 2 // WriteTxnMarkers
)
