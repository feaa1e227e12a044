package txn

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The record formats of __transaction_state are Kafka's. A key is version 0 and
// the transactional id; a nil value is a tombstone. Values are written in version
// 1, which has tagged fields, and read in both.
const valueVersion = 1

// errRecord: a record of __transaction_state that cannot be read.
var errRecord = errors.New("record of __transaction_state is not readable")

func encodeKey(id string) []byte {
	k := kmsg.TxnMetadataKey{TransactionalID: id}
	return k.AppendTo(nil)
}

// commitsTag is the tagged field with facts.commits. Kafka ignores it.
const commitsTag = 10_004

// encodeValue returns the value of a record that follows others of its id.
func encodeValue(f *stateRecord) []byte { return valueOf(f).AppendTo(nil) }

// encodeWhole returns the value of a record that makes all older ones of its id unnecessary.
func encodeWhole(f *stateRecord) []byte {
	v := valueOf(f)
	v.UnknownTags.Set(commitsTag, f.encodeCommits())
	return v.AppendTo(nil)
}

func valueOf(f *stateRecord) *kmsg.TxnMetadataValue {
	v := kmsg.NewTxnMetadataValue()
	v.Version, v.State = valueVersion, kmsg.TransactionState(f.state)
	v.ProducerID, v.ProducerEpoch, v.TimeoutMillis = f.producer, f.epoch, int32(f.timeout.Milliseconds())
	v.LastUpdateTimestamp, v.StartTimestamp = f.updated, f.started
	v.PreviousProducerID, v.NextProducerID, v.ClientTransactionVersion = f.previous, f.next, f.version
	for _, p := range f.places {
		if n := len(v.Topics); n == 0 || v.Topics[n-1].Topic != p.Topic {
			v.Topics = append(v.Topics, kmsg.TxnMetadataValueTopic{Topic: p.Topic})
		}
		last := &v.Topics[len(v.Topics)-1]
		last.Partitions = append(last.Partitions, p.Partition)
	}
	return &v
}

// decodeRecord decodes a record. f is nil for a tombstone. known is false for a key of another
// version, which callers ignore.
func decodeRecord(key, value []byte) (id string, f *stateRecord, known bool, err error) {
	if len(key) < 2 {
		return "", nil, false, fmt.Errorf("%w: key of %d bytes", errRecord, len(key))
	}
	if binary.BigEndian.Uint16(key) != 0 {
		return "", nil, false, nil
	}
	var k kmsg.TxnMetadataKey
	if err := k.ReadFrom(key); err != nil {
		return "", nil, true, fmt.Errorf("%w: key: %w", errRecord, err)
	}
	if value == nil {
		return k.TransactionalID, nil, true, nil
	}
	f, err = decodeValue(value)
	if err != nil {
		return "", nil, true, fmt.Errorf("%w: transactional id %q: %w", errRecord, k.TransactionalID, err)
	}
	return k.TransactionalID, f, true, nil
}

func decodeValue(value []byte) (*stateRecord, error) {
	if len(value) < 2 {
		return nil, fmt.Errorf("value of %d bytes", len(value))
	}
	if version := binary.BigEndian.Uint16(value); version > valueVersion {
		return nil, fmt.Errorf("value has version %d, this build reads up to %d", version, valueVersion)
	}
	var v kmsg.TxnMetadataValue
	if err := v.ReadFrom(value); err != nil {
		return nil, err
	}
	if v.State < 0 || state(v.State) >= epochFence {
		return nil, fmt.Errorf("value has state %d", v.State)
	}
	f := &stateRecord{state: state(v.State), producer: v.ProducerID, epoch: v.ProducerEpoch,
		timeout: time.Duration(v.TimeoutMillis) * time.Millisecond, updated: v.LastUpdateTimestamp, started: v.StartTimestamp,
		version: v.ClientTransactionVersion, previous: v.PreviousProducerID, next: v.NextProducerID}
	for _, t := range v.Topics {
		for _, p := range t.Partitions {
			f.places = append(f.places, TopicPartition{t.Topic, p})
		}
	}
	slices.SortFunc(f.places, comparePlaces)
	f.places = slices.Compact(f.places)
	v.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == commitsTag {
			f.decodeCommits(value)
		}
	})
	return f, nil
}
