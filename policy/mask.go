package policy

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"hash"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"tidewater/internal/topicconfig"
	"tidewater/security/keyring"
)

// mask is a compiled mask.
type mask struct {
	topicconfig.Mask
	index int
	// text is With, if isText. scope is that of a hash.
	text, scope string
	isText      bool
}

func compileMask(index int, m topicconfig.Mask, topic string) mask {
	out := mask{Mask: m, index: index}
	out.isText = json.Unmarshal([]byte(m.With), &out.text) == nil
	// The scope of a topic is its name. No such name has a colon, so a user cannot get the hashes of a
	// shared scope by creating a topic.
	switch other, ofTopic := strings.CutPrefix(out.text, "topic:"); {
	case out.text == "":
		out.scope = topic
	case ofTopic:
		out.scope = other
	default:
		out.scope = "shared:" + out.text
	}
	return out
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
	digests []hash.Hash // for each mask that hashes
	proof   hash.Hash
	// earlier has a proof for each key of the broker in a replay, and is empty otherwise.
	earlier []hash.Hash
	field   []byte
	sums    [2][sha256.Size]byte
}

// newMasker returns nil for a policy without masks.
func newMasker(p *Policy, keys *keyring.Ring, replay bool) (*masker, error) {
	if len(p.masks) == 0 {
		return nil, nil
	}
	m := &masker{masks: p.masks}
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
			m.digests[i] = hmac.New(sha256.New, keys.Derive(p.cfg.HashKey, scopeLabel+one.scope))
		}
	}
	if replay {
		for _, id := range keys.IDs() {
			m.earlier = append(m.earlier, hmac.New(sha256.New, keys.Derive(id, proofLabel)))
		}
	}
	return m, nil
}

// newText returns what a mask that replaces or hashes makes of a text. It returns false if the mask
// replaces with another type.
func (m *masker) newText(with *mask, text string) (string, bool) {
	if with.Action == topicconfig.MaskReplace {
		return with.text, with.isText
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

// maskPosition is where a part of a value is, as far as masks are concerned. The items of a list
// have the place of the list. No mask applies at or below the zero value.
type maskPosition struct {
	// alive has a bit for each mask whose path continues below the place, which is depth names deep.
	alive uint64
	depth int
	// hit is the mask whose path ends here.
	hit *mask
}

const _ = uint64(1) << (topicconfig.MasksMax - 1) // each mask has a bit in place.alive

func (p maskPosition) masked() bool  { return p.alive != 0 || p.hit != nil }
func (p maskPosition) removed() bool { return p.hit != nil && p.hit.Action == topicconfig.MaskRemove }

// root returns the place of a whole value. m may be nil.
func (m *masker) root() maskPosition {
	if m == nil {
		return maskPosition{}
	}
	return maskPosition{alive: ^uint64(0) >> (64 - len(m.masks))}
}

// enter returns the place of a field. Case does not matter, because it does not for some readers.
func (m *masker) enter(p maskPosition, name string, aliases ...string) maskPosition {
	next := maskPosition{depth: p.depth + 1}
	for left := p.alive; left != 0; left &= left - 1 {
		one := &m.masks[bits.TrailingZeros64(left)]
		want := one.Path[p.depth]
		matches := want == topicconfig.AnyField || strings.EqualFold(want, name)
		for _, alias := range aliases {
			matches = matches || strings.EqualFold(want, alias)
		}
		if matches && len(one.Path) == next.depth {
			return maskPosition{hit: one}
		}
		if matches {
			next.alive |= 1 << one.index
		}
	}
	return next
}
