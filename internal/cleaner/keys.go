package cleaner

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"tidewater/internal/record"
)

// Keys has the newest offset of each key in a part of a log.
//
// A key is identified by 128 bits of SHA-256 over a salt and the key. If two keys had the same
// bits, a record would be lost. Among a billion keys, that happens once in 10^20 passes. The salt
// is new for each pass, so nobody can search for such keys, and the same two would not collide
// again.
type Keys struct {
	salt     [16]byte
	slots    []slot // a power of two
	slotsMax int
	used     int
	digest   hash.Hash
	sum      [sha256.Size]byte
}

// slot is 24 bytes; next is the offset after the key's newest, 0 in an empty one.
type slot struct {
	hash [2]uint64
	next record.Offset
}

const (
	slotBytes = 24
	slotsMin  = 1 << 10
)

// NewKeys makes a map that takes at most about bytesMax bytes, while it grows too.
func NewKeys(bytesMax int64, salt [16]byte) *Keys {
	most := slotsMin
	for int64(most)*2*slotBytes*3/2 <= bytesMax {
		most *= 2
	}
	return &Keys{salt: salt, slotsMax: most, digest: sha256.New()}
}

// Len is the number of keys.
func (k *Keys) Len() int { return k.used }

// Put notes a record; offsets rise from call to call. False: the map is full, and
// the key is new to it.
func (k *Keys) Put(key []byte, at record.Offset) bool {
	h := k.hash(key)
	if len(k.slots) > 0 {
		if s := k.find(h); s.next != 0 {
			s.next = at + 1
			return true
		}
	}
	if (k.used+1)*4 > len(k.slots)*3 && !k.grow() {
		return false
	}
	*k.find(h) = slot{hash: h, next: at + 1}
	k.used++
	return true
}

// Newer reports whether a record with the key is known above an offset.
func (k *Keys) Newer(key []byte, at record.Offset) bool {
	return k.used > 0 && k.find(k.hash(key)).next > at+1
}

func (k *Keys) hash(key []byte) [2]uint64 {
	// A key can have 200 MiB, so it is not copied.
	k.digest.Reset()
	k.digest.Write(k.salt[:])
	k.digest.Write(key)
	sum := k.digest.Sum(k.sum[:0])
	return [2]uint64{binary.BigEndian.Uint64(sum), binary.BigEndian.Uint64(sum[8:])}
}

// find returns the key's slot, or the empty one for it.
func (k *Keys) find(h [2]uint64) *slot {
	mask := uint64(len(k.slots) - 1)
	for i := h[0] & mask; ; i = (i + 1) & mask {
		if s := &k.slots[i]; s.next == 0 || s.hash == h {
			return s
		}
	}
}

func (k *Keys) grow() bool {
	if len(k.slots) >= k.slotsMax {
		return false
	}
	old := k.slots
	k.slots = make([]slot, max(2*len(old), slotsMin))
	for _, s := range old {
		if s.next != 0 {
			*k.find(s.hash) = s
		}
	}
	return true
}
