package kafka

import (
	"context"
	"errors"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/policy"
)

// refusal is an error of this package: a Kafka code, and the message for the client if the version
// has a field for it.
type refusal struct {
	kerr   *kerr.Error
	reason string
}

func (r *refusal) Error() string { return r.reason }

// Unwrap returns the Kafka error.
func (r *refusal) Unwrap() error { return r.kerr }

// refuse returns an error that is answered with code e and the reason.
func refuse(e *kerr.Error, reason string) error { return &refusal{e, reason} }

// logCode maps the errors of logs and batches to Kafka's codes.
func logCode(err error) *kerr.Error {
	for _, line := range [...]struct {
		err  error
		code *kerr.Error
	}{
		{logio.ErrUnknownPartition, kerr.UnknownTopicOrPartition},
		{logio.ErrNotLeader, kerr.NotLeaderForPartition},
		{logio.ErrOffsetOutOfRange, kerr.OffsetOutOfRange},
		{logio.ErrNotAvailable, kerr.OffsetNotAvailable},
		{logio.ErrFencedEpoch, kerr.FencedLeaderEpoch},
		{logio.ErrUnknownEpoch, kerr.UnknownLeaderEpoch},

		{logio.ErrOutOfOrderSequence, kerr.OutOfOrderSequenceNumber},
		{logio.ErrInvalidProducerEpoch, kerr.InvalidProducerEpoch},
		{logio.ErrInvalidTxnState, kerr.InvalidTxnState},
		{logio.ErrCoordinatorFenced, kerr.TransactionCoordinatorFenced},
		// Retriable. The client does not look for another leader.
		{logio.ErrNotVerified, kerr.NotEnoughReplicas},
		{logio.ErrNotChecked, kerr.NotEnoughReplicas},
		{logio.ErrTooManyProducers, kerr.NotEnoughReplicas},
		{logio.ErrTooManyAborts, kerr.NotEnoughReplicas},
		{policy.ErrNoKey, kerr.PolicyViolation},
		{logio.ErrTooLarge, kerr.MessageTooLarge},
		{logio.ErrInvalidTimestamp, kerr.InvalidTimestamp},
		{logio.ErrInvalidRecord, kerr.InvalidRecord},

		{logio.ErrNotEnoughReplicas, kerr.NotEnoughReplicas},
		// An overloaded Kafka answers this, and every client tries again. THROTTLING_QUOTA_EXCEEDED would
		// say more, but librdkafka gives up on it.
		{logio.ErrBusy, kerr.RequestTimedOut},
		{logio.ErrStorage, kerr.KafkaStorageError},
		// The client looks for another leader until its own timeout ends. No code says "this cluster has
		// been replaced".
		{logio.ErrFenced, kerr.NotLeaderForPartition},
		// No client retries this. Unlike INVALID_TOPIC_EXCEPTION or an authorization error, it does not
		// affect other uses of the topic. The message names the source cluster.
		{logio.ErrReadOnly, kerr.PolicyViolation},
		// The partition is being moved or deleted, or the broker stops.
		{logio.ErrClosed, kerr.NotLeaderForPartition},

		{logio.ErrNoLogDir, kerr.LogDirNotFound},
		{logio.ErrNoReplica, kerr.ReplicaNotAvailable},

		{share.ErrNoSession, kerr.ShareSessionNotFound},
		{share.ErrSessionEpoch, kerr.InvalidShareSessionEpoch},
		{share.ErrSessions, kerr.ShareSessionLimitReached},
		{share.ErrRecordState, kerr.InvalidRecordState},
		{share.ErrRenewal, kerr.InvalidRecordState},
		{share.ErrRequest, kerr.InvalidRequest},
		// As in Kafka: the client looks for the leader again, and finds it here or elsewhere.
		{share.ErrLost, kerr.NotLeaderForPartition},
		{share.ErrNoGroup, kerr.GroupIDNotFound},
		{share.ErrMemory, kerr.KafkaStorageError}, // share consumers retry after this code
		{share.ErrNotKept, kerr.CoordinatorNotAvailable},

		{record.ErrShort, kerr.CorruptMessage},
		{record.ErrCorrupt, kerr.CorruptMessage},
		{record.ErrMagic, kerr.UnsupportedForMessageFormat},
		{record.ErrCodec, kerr.UnsupportedCompressionType},

		{context.DeadlineExceeded, kerr.RequestTimedOut},
		{context.Canceled, kerr.RequestTimedOut},
	} {
		if errors.Is(err, line.err) {
			return line.code
		}
	}
	return nil
}

// messagesBytesMax limits the error messages of one answer. A message can quote a long name, and be
// repeated for each partition.
const messagesBytesMax = 1 << 20

// code returns the code and message for an error, and records that the request failed. After
// messagesBytesMax, the messages are empty.
func (s *Server) code(r *request, err error) (int16, string) {
	if err == nil {
		return 0, ""
	}
	code, message := s.classify(r, err)
	if r.messagesBytes > messagesBytesMax {
		return code, ""
	}
	r.messagesBytes += len(message)
	return code, message
}

// classify looks up the code for an error. If no table has the error, it is a fault of the broker
// and is logged.
func (s *Server) classify(r *request, err error) (int16, string) {
	r.failed = true
	var own *refusal
	if errors.As(err, &own) {
		r.recordRefusal(own)
		return own.kerr.Code, own.reason
	}
	if e := logCode(err); e != nil {
		return e.Code, err.Error()
	}
	if e := clusterCode(err); e != nil {
		return e.Code, err.Error()
	}
	var from netip.Addr
	if r.from != nil {
		from = r.from.ip
	}
	s.lines.Error(from, "request failed", "api", apiName(r.key), "error", err)
	return kerr.UnknownServerError.Code, err.Error()
}

// produceCode is code for an append. While a leader is not ready yet, the producer must refresh its
// metadata and retry. Kafka never answers OFFSET_NOT_AVAILABLE to Produce, and not every client
// retries on it.
func (s *Server) produceCode(r *request, err error) (int16, string) {
	if errors.Is(err, logio.ErrNotAvailable) {
		r.failed = true
		return kerr.NotLeaderForPartition.Code, err.Error()
	}
	return s.code(r, err)
}

// message is code for fields that are nullable strings.
func (s *Server) message(r *request, err error) (int16, *string) {
	code, text := s.code(r, err)
	if code == 0 {
		return 0, nil
	}
	return code, &text
}
