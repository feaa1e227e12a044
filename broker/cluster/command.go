package cluster

import (
	"fmt"

	"github.com/fxamacker/cbor/v2"
)

// Command is a change of the state, as the controller's Raft log stores it
// (docs/formats/controller.md). It contains everything that Apply needs: the sender chooses ids and
// times before.
type Command interface {
	kind() uint64
	apply(s *state) (result any, err error)
}

// commandMagic begins an encoded command. Its high bit distinguishes a command from a record batch.
// Checksum and identity are those of the journal's record.
const commandMagic = 0xC1

// commandHeaderBytes is the size of the magic and the two versions after it.
const commandHeaderBytes = 3

// CommandBytesMax limits an encoded command. The largest are topics with a schema in their
// properties.
const CommandBytesMax = 1 << 20

// recoveryBytesMax limits Recover, Restore and SetMirrors instead. No client sends them, and they
// grow with the cluster: a recovery has about 50 bytes for each partition.
const recoveryBytesMax = 16 << 20

// The kinds of commands. Those that change a single table are next to the table.
// docs/formats/controller.md lists all. A number is never used again.
const (
	kindBootstrap           = 1
	kindRegisterBroker      = 2
	kindCreateTopic         = 3
	kindDeleteTopic         = 4
	kindCreatePartitions    = 5
	kindSetTopicConfigs     = 6
	kindAllocateProducerIDs = 7
	kindSetBrokerConfigs    = 8
	kindReportLeaders       = 9
	kindRestore             = 10
	kindSetFeatureLevel     = 13
	kindSetLiveness         = 14
	kindMovePartitions      = 15
	kindStepMove            = 16
	kindSetBrokerMode       = 17
	kindUnregisterBroker    = 18
	kindRecover             = 19
)

func newCommand(kind uint64) Command {
	switch kind {
	case kindBootstrap:
		return &Bootstrap{}
	case kindRegisterBroker:
		return &RegisterBroker{}
	case kindCreateTopic:
		return &CreateTopic{}
	case kindDeleteTopic:
		return &DeleteTopic{}
	case kindCreatePartitions:
		return &CreatePartitions{}
	case kindSetTopicConfigs:
		return &SetTopicConfigs{}
	case kindAllocateProducerIDs:
		return &AllocateProducerIDs{}
	case kindSetBrokerConfigs:
		return &SetBrokerConfigs{}
	case kindReportLeaders:
		return &ReportLeaders{}
	case kindRestore:
		return &Restore{}
	case kindSetFeatureLevel:
		return &SetFeatureLevel{}
	case kindSetLiveness:
		return &SetLiveness{}
	case kindMovePartitions:
		return &MovePartitions{}
	case kindStepMove:
		return &StepMove{}
	case kindSetBrokerMode:
		return &SetBrokerMode{}
	case kindUnregisterBroker:
		return &UnregisterBroker{}
	case kindRecover:
		return &Recover{}
	}
	for _, t := range tables {
		if empty := t.info().commands[kind]; empty != nil {
			return empty()
		}
	}
	return nil
}

// RequestID distinguishes a repeated command from a new one. Seq counts the requests of a broker
// since its start with the number Session. The zero value is none.
type RequestID struct {
	Node    int32  `cbor:"1,keyasint,omitempty"`
	Session uint64 `cbor:"2,keyasint,omitempty"`
	Seq     uint64 `cbor:"3,keyasint,omitempty"` // from 1 on
}

// envelope is a command with its kind and its request.
type envelope struct {
	Kind    uint64          `cbor:"1,keyasint,omitempty"`
	Request RequestID       `cbor:"2,keyasint,omitempty"`
	Command cbor.RawMessage `cbor:"3,keyasint"`
}

// EncodeCommand appends the stored form of cmd to b.
func EncodeCommand(b []byte, id RequestID, cmd Command) []byte {
	b = append(b, commandMagic, formatVersion, formatVersion) // the second is the minimum reader version
	return append(b, marshal(envelope{cmd.kind(), id, marshal(cmd)})...)
}

// checkCommandSize returns ErrInvalidRequest if an encoded command exceeds the limit of its kind.
func checkCommandSize(data []byte) error {
	limit := CommandBytesMax
	var e envelope
	if len(data) > limit && decoder.Unmarshal(data[commandHeaderBytes:], &e) == nil &&
		(e.Kind == kindRecover || e.Kind == kindRestore || e.Kind == kindSetMirrors) {
		limit = recoveryBytesMax
	}
	if len(data) > limit {
		return fmt.Errorf("%w: the command has %d bytes, at most %d are allowed", ErrInvalidRequest, len(data), limit)
	}
	return nil
}

// DecodeCommand decodes what EncodeCommand wrote. For a newer version or kind it returns an error
// that names it. A replica that gets this error must stop, not skip the command.
func DecodeCommand(b []byte) (RequestID, Command, error) {
	if len(b) < commandHeaderBytes || b[0] != commandMagic {
		return RequestID{}, nil, fmt.Errorf("%w: command begins with %.3x, not with %x and two versions", ErrFormat, b, commandMagic)
	}
	if version, reader := b[1], b[2]; version < 1 || reader > formatVersion {
		return RequestID{}, nil, fmt.Errorf("%w: command has version %d for readers from %d on, this build reads %d",
			ErrFormat, version, reader, formatVersion)
	}
	var e envelope
	if err := unmarshal(b[commandHeaderBytes:], &e); err != nil {
		return RequestID{}, nil, fmt.Errorf("decode command: %w", err)
	}
	cmd := newCommand(e.Kind)
	if cmd == nil {
		return RequestID{}, nil, fmt.Errorf("%w: unknown command kind %d", ErrFormat, e.Kind)
	}
	if err := unmarshal(e.Command, cmd); err != nil {
		return RequestID{}, nil, fmt.Errorf("decode command of kind %d: %w", e.Kind, err)
	}
	return e.Request, cmd, nil
}
