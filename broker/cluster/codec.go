package cluster

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/fxamacker/cbor/v2"
)

// Commands, stored values and calls between brokers are deterministic CBOR (RFC 8949, 4.2.1). The
// tag of a struct field has its integer key, which is never used again for another field. A field
// of a later feature level needs omitempty, and must stay empty below that level.
// docs/formats/controller.md has the rules.

// formatVersion is the version of commands, stored values and calls.
const formatVersion = 1

var encoder, decoder = cborModes()

func cborModes() (cbor.EncMode, cbor.DecMode) {
	options := cbor.CoreDetEncOptions()
	options.String = cbor.StringToByteString // clients may send names that are not UTF-8
	options.NilContainers = cbor.NilContainerAsEmpty
	enc, encErr := options.EncMode()
	// A null would become a nil pointer, which no command expects.
	const null = 22
	noNull, nullErr := cbor.NewSimpleValueRegistryFromDefaults(cbor.WithRejectedSimpleValue(null))
	dec, decErr := cbor.DecOptions{
		ByteStringToString: cbor.ByteStringToStringAllowed,
		ExtraReturnErrors:  cbor.ExtraDecErrorUnknownField,
		SimpleValues:       noNull,
		// An item has at least one byte, so whatever fits into a snapshot is within these limits.
		MaxArrayElements: snapshotBytesMax,
		MaxMapPairs:      snapshotBytesMax,
	}.DecMode()
	if err := errors.Join(encErr, nullErr, decErr); err != nil {
		panic(fmt.Sprintf("configure CBOR: %v", err))
	}
	return enc, dec
}

// marshal returns the CBOR of a value. Equal values have equal bytes.
func marshal(value any) []byte {
	b, err := encoder.Marshal(value)
	if err != nil {
		panic(fmt.Sprintf("encode %T: %v", value, err)) // only a type without a form in CBOR fails
	}
	return b
}

// unmarshal reads the result of marshal into a pointer. The error is ErrFormat.
func unmarshal(b []byte, into any) error {
	if err := decoder.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	// The library accepts missing and repeated fields, and ids of a wrong length. None of these
	// encodes to the same bytes again.
	if !bytes.Equal(marshal(into), b) {
		return fmt.Errorf("%w: %T lacks a field, or is not in its deterministic form", ErrFormat, into)
	}
	return nil
}

// encode returns a stored value or the message of a call: the version, and then the CBOR.
func encode(value any) []byte { return append([]byte{formatVersion}, marshal(value)...) }

// decode reads the result of encode. The error is ErrFormat.
func decode[T any](b []byte) (value T, err error) {
	switch {
	case len(b) == 0:
		return value, fmt.Errorf("%w: the value is empty", ErrFormat)
	case b[0] != formatVersion:
		return value, fmt.Errorf("%w: the value has version %d, this build reads %d", ErrFormat, b[0], formatVersion)
	}
	err = unmarshal(b[1:], &value)
	return value, err
}
