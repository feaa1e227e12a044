package handshake

import "fmt"

// helloEntriesMax limits the ALPN names, key shares, tickets and ticket binders of a ClientHello
// together. Clients send about five. An entry of 2 bytes takes up to 24 when it is parsed.
const helloEntriesMax = 64

var errLists = fmt.Errorf("the client offers more than %d ALPN names, key shares and session tickets: offer fewer", helloEntriesMax)

// These numbers are from RFC 8446.
const (
	recordHeaderBytes  = 5
	recordHandshake    = 22
	messageClientHello = 1

	extensionALPN, extensionPreSharedKey, extensionKeyShare = 16, 41, 51
)

// helloScanner finds each ClientHello in the bytes of a client. tls.Config.GetConfigForClient is
// not enough: it gets only one of the lists, and not the hello after a HelloRetryRequest. The
// scanner leaves malformed input to crypto/tls.
type helloScanner struct {
	header   []byte // of the current record
	bodyRead int    // bytes of the current record
	messages []byte // the start of a handshake message, which can span records
}

// scan takes the next bytes. It returns false if they complete a hello with too many entries.
func (s *helloScanner) scan(b []byte) bool {
	for len(b) > 0 {
		if len(s.header) < recordHeaderBytes {
			s.header, b = append(s.header, b[0]), b[1:]
			continue
		}
		size := bigEndian(s.header[3:])
		n := min(len(b), size-s.bodyRead)
		if s.header[0] == recordHandshake {
			s.messages = append(s.messages, b[:n]...)
		}
		b = b[n:]
		if s.bodyRead += n; s.bodyRead == size {
			s.header, s.bodyRead = s.header[:0], 0
		}
	}
	for len(s.messages) > 0 {
		body, rest := cutVector(s.messages, 1, 3)
		if body == nil {
			return true
		}
		if s.messages[0] == messageClientHello && helloEntries(body) > helloEntriesMax {
			return false
		}
		s.messages = rest
	}
	s.messages = nil // frees the buffer
	return true
}

// helloEntries counts the entries of a ClientHello for helloEntriesMax.
func helloEntries(hello []byte) (entries int) {
	count := func(list []byte, skip, lengthBytes, trailer int) {
		for ; len(list) > 0; entries++ {
			_, list = cutVector(list, skip, lengthBytes)
			list = list[min(trailer, len(list)):]
		}
	}
	_, hello = cutVector(hello, 2+32, 1) // version, random, session id
	_, hello = cutVector(hello, 0, 2)    // cipher suites
	_, hello = cutVector(hello, 0, 1)    // compression methods
	extensions, _ := cutVector(hello, 0, 2)
	for len(extensions) >= 2 {
		data, rest := cutVector(extensions, 2, 2)
		list, afterList := cutVector(data, 0, 2)
		switch bigEndian(extensions[:2]) {
		case extensionALPN:
			count(list, 0, 1, 0)
		case extensionKeyShare:
			count(list, 2, 2, 0) // group, key
		case extensionPreSharedKey:
			count(list, 0, 2, 4) // ticket, age
			binders, _ := cutVector(afterList, 0, 2)
			count(binders, 0, 1, 0)
		}
		extensions = rest
	}
	return entries
}

// cutVector skips some bytes, and reads a length and a body of that length. Both results are nil if
// b is too short.
func cutVector(b []byte, skip, lengthBytes int) (body, rest []byte) {
	start := skip + lengthBytes
	if len(b) < start {
		return nil, nil
	}
	end := start + bigEndian(b[skip:start])
	if len(b) < end {
		return nil, nil
	}
	return b[start:end], b[end:]
}

func bigEndian(b []byte) (n int) {
	for _, digit := range b {
		n = n<<8 | int(digit)
	}
	return n
}
