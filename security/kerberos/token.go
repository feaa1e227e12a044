package kerberos

import (
	"bytes"
	"encoding/asn1"
	"errors"
	"slices"

	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/types"
)

// A context token has the object identifier of Kerberos 5, two bytes for its kind, and a Kerberos
// message (RFC 4121 4.1).
const (
	kerberosOID = "\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02"
	requestKind = "\x01\x00"
	replyKind   = "\x02\x00"
)

func frame(kind string, message []byte) ([]byte, error) {
	return asn1.Marshal(asn1.RawValue{Class: asn1.ClassApplication, IsCompound: true, Bytes: append([]byte(kerberosOID+kind), message...)})
}

func unframe(kind string, token []byte) (message []byte, ok bool) {
	var outer asn1.RawValue
	if rest, err := asn1.Unmarshal(token, &outer); err != nil || len(rest) > 0 || outer.Class != asn1.ClassApplication || outer.Tag != 0 {
		return nil, false
	}
	return bytes.CutPrefix(outer.Bytes, []byte(kerberosOID+kind))
}

// elementsMax limits the ASN.1 elements of a client's first message, which has about 40. An element
// takes two bytes, and the library takes 10 ms for as many as fit into a message.
const elementsMax = 256

// fewElements reports whether a message is ASN.1 with at most elementsMax elements.
func fewElements(message []byte) bool {
	unread := [][]byte{message}
	for range elementsMax {
		var element asn1.RawValue
		rest, err := asn1.Unmarshal(unread[0], &element)
		if err != nil {
			return false
		}
		if unread = unread[1:]; len(rest) > 0 {
			unread = append(unread, rest)
		}
		// All tags of Kerberos are explicit. The library looks into that of the ticket even if it is
		// marked as primitive.
		if (element.IsCompound || element.Class != asn1.ClassUniversal) && len(element.Bytes) > 0 {
			unread = append(unread, element.Bytes)
		}
		if len(unread) == 0 {
			return true
		}
	}
	return false
}

// The "checksum" of an authenticator has the client's flags for the context (RFC 4121 4.1.1).
const (
	contextBytes   = 24
	contextFlagsAt = 20
)

// noLayer begins the last message of each side: no security layer, and so no size limit for it (RFC
// 4752 3.3). Kafka has no such layer either. TLS protects the connection.
const noLayer = "\x01\x00\x00\x00"

// senderRole is the sender of a signed message.
type senderRole struct {
	flags byte
	usage uint32
}

var (
	fromClient = senderRole{0, keyusage.GSSAPI_INITIATOR_SEAL}
	fromBroker = senderRole{1, keyusage.GSSAPI_ACCEPTOR_SEAL}
)

// wrap signs a message (RFC 4121 4.2.6.2).
func (s senderRole) wrap(key types.EncryptionKey, sequence uint32, message []byte) ([]byte, error) {
	t := gssapi.WrapToken{Flags: s.flags, SndSeqNum: uint64(sequence), Payload: message}
	if err := t.SetCheckSum(key, s.usage); err != nil {
		return nil, err
	}
	t.EC = uint16(len(t.CheckSum))
	return t.Marshal()
}

// unwrap checks a signed message, and returns its content.
func (s senderRole) unwrap(key types.EncryptionKey, token []byte) ([]byte, error) {
	var t gssapi.WrapToken
	if err := t.Unmarshal(token, s == fromBroker); err != nil {
		return nil, err
	}
	// Windows and Heimdal rotate all that follows the header to the right (RFC 4121 4.2.5). The library
	// does not undo that.
	if body := token[gssapi.HdrLen:]; len(body) > 0 {
		n := int(t.RRC) % len(body)
		body = slices.Concat(body[n:], body[:n])
		t.Payload, t.CheckSum = body[:len(t.Payload)], body[len(t.Payload):]
	}
	if ok, _ := t.Verify(key, s.usage); !ok { // its error has the right signature
		return nil, errors.New("wrong signature")
	}
	return t.Payload, nil
}

// decryptable reports whether data are long enough for a key's random prefix and checksum. The
// library panics on shorter ones.
func decryptable(data types.EncryptedData, key types.EncryptionKey) bool {
	cipher, err := crypto.GetEtype(key.KeyType)
	return err == nil && len(data.Cipher) > cipher.GetConfounderByteSize()+cipher.GetHMACBitLength()/8
}
