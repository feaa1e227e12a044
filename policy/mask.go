package policy

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"hash"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
	"tidewater/security/keyring"
)

// mask is a compiled mask.
type mask struct {
	topicconfig.Mask
	index int
	// text is With, if isText.
	text   string
	isText bool
}

func compileMask(index int, m topicconfig.Mask) mask {
	out := mask{Mask: m, index: index}
	out.isText = json.Unmarshal([]byte(m.With), &out.text) == nil
	return out
}

// scope returns the scope of a mask that hashes. That of a topic is its name. No such name has a
// colon, so a user cannot get the hashes of a shared scope by creating a topic.
func (m *mask) scope(topic string) string {
	if m.text == "" {
		return topic
	}
	if other, ok := strings.CutPrefix(m.text, "topic:"); ok {
		return other
	}
	return "shared:" + m.text
}

// integer, float and boolean return the new value of a mask that replaces, if it has that type.

func (m *mask) integer(size int) (int64, bool) {
	n, err := strconv.ParseInt(m.With, 10, size)
	return n, err == nil && m.Action == topicconfig.MaskReplace
}

func (m *mask) float(size int) (float64, bool) {
	f, err := strconv.ParseFloat(m.With, size)
	return f, err == nil && m.Action == topicconfig.MaskReplace
}

func (m *mask) boolean() (value, ok bool) {
	return m.With == "true", m.With == "true" || m.With == "false"
}

// A hash is 48 hexadecimal digits:
//
//	digest  16 bytes  HMAC-SHA-256 of the field, with a key for the scope
//	proof    8 bytes  HMAC-SHA-256 of the digest
//
// The proof lets a replay recognize a hash without trusting the client. So a replay cannot store an
// original.
const (
	digestBytes, proofBytes = 16, 8
	proofLabel, scopeLabel  = "policy proof", "policy scope "
)

// masker applies the masks of a policy to one batch.
type masker struct {
	masks   []mask
	starts  []pathCursor
	digests []hash.Hash // for each mask that hashes
	proof   hash.Hash
	// earlier has a proof for each key of the broker in a replay, and is empty otherwise.
	earlier []hash.Hash
	field   []byte
	sums    [2][sha256.Size]byte

	key []byte // of the current record, if it is searched for originals
	// readsKey is set while the decoder reads a key, and keyInspected after the batch's first key.
	readsKey, keyInspected bool
	// matched are the masks that match in the current value, and inKey those that were found in a key.
	matched, inKey maskSet
	values         int64
	matches        []int64 // for each mask
}

// newMasker returns nil for a policy without masks.
func newMasker(p *Policy, keys *keyring.Ring, replay bool) (*masker, error) {
	if len(p.masks) == 0 {
		return nil, nil
	}
	m := &masker{masks: p.masks, starts: p.starts, matches: make([]int64, len(p.masks))}
	if !p.cfg.Hashes() {
		return m, nil
	}
	key := keys.Derive(p.cfg.HashKey, proofLabel)
	if key == nil {
		return nil, ErrNoKey
	}
	m.proof, m.digests = hmac.New(sha256.New, key), make([]hash.Hash, len(p.masks))
	for i, one := range p.masks {
		if one.Action == topicconfig.MaskHash {
			m.digests[i] = hmac.New(sha256.New, keys.Derive(p.cfg.HashKey, scopeLabel+one.scope(p.topic)))
		}
	}
	if replay {
		for _, id := range keys.IDs() {
			m.earlier = append(m.earlier, hmac.New(sha256.New, keys.Derive(id, proofLabel)))
		}
	}
	return m, nil
}

// newText returns what the mask at a position makes of a text, if it replaces or hashes. It returns
// false if the mask does not fit.
func (m *masker) newText(p maskPosition, text string) (string, bool) {
	with := p.hit
	switch {
	case isPlaceholder(text):
		return text, true
	case with.Action == topicconfig.MaskReplace:
		return with.text, with.isText
	case len(p.cursors) > 0 && resemblesJSON(text):
		return "", false // the hash would confirm guesses of a part that another mask removes
	}
	if len(m.earlier) > 0 && m.isHash(text) {
		return text, true
	}
	m.field = append(m.field[:0], text...)
	digest := sum(m.digests[with.index], m.field, &m.sums[0])[:digestBytes]
	return hex.EncodeToString(append(digest, sum(m.proof, digest, &m.sums[1])[:proofBytes]...)), true
}

func (m *masker) isHash(text string) bool {
	if len(text) != 2*(digestBytes+proofBytes) {
		return false
	}
	b, err := hex.DecodeString(text)
	return err == nil && slices.ContainsFunc(m.earlier, func(proof hash.Hash) bool {
		return hmac.Equal(sum(proof, b[:digestBytes], &m.sums[1])[:proofBytes], b[digestBytes:])
	})
}

func sum(h hash.Hash, data []byte, to *[sha256.Size]byte) []byte {
	h.Reset()
	h.Write(data)
	return h.Sum(to[:0])
}

// isPlaceholder reports whether a text stands for the value that the row had before. Masks that
// replace or hash keep it, so that the table keeps that value.
func isPlaceholder(text string) bool { return slices.Contains(serde.PlaceholderTexts, text) }

const nilUUID = "00000000-0000-0000-0000-000000000000"

// emptyTexts has the zero of each logical type for which an empty text is no value.
var emptyTexts = map[serde.LogicalKind]string{serde.UUID: nilUUID, serde.Decimal: "\x00", serde.ZonedTimestamp: "1970-01-01T00:00:00Z"}

// fitsText reports whether a new string, or new bytes, are a value of a logical type.
func fitsText(l serde.Logical, text string) bool {
	switch l.Kind {
	case serde.UUID:
		return len(text) == len(nilUUID) && uuid.Validate(text) == nil
	case serde.ZonedTimestamp:
		_, err := time.Parse(time.RFC3339, text)
		return err == nil
	}
	return l.Kind == 0
}

// fitsCount reports whether a new integer is a value of a logical type.
func fitsCount(l serde.Logical, count int64) bool {
	micros, ok := l.Unit.Micros(count)
	return l.Kind == 0 || ok && (l.Kind != serde.Time || micros >= 0 && micros < (24*time.Hour).Microseconds())
}
