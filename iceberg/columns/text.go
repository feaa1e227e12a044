package columns

import "unicode/utf8"

// appendUTF8 appends s with bytes that are not UTF-8 replaced by U+FFFD: a
// header's key is a string by Kafka's protocol, but nobody checks it.
func appendUTF8(dst []byte, s string) []byte {
	if utf8.ValidString(s) {
		return append(dst, s...)
	}
	for _, r := range s {
		dst = utf8.AppendRune(dst, r)
	}
	return dst
}
