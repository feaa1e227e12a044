package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// sharedWithin is the length of a run in which brokers must release a shared file.
const sharedWithin = 2 * time.Minute

// sharedFiles is what the nemesis has seen of released shared files, between its faults.
type sharedFiles struct {
	released, punched, reused map[sharedFile]bool
	// last is the newest release of each file.
	last map[inode]sharedFile
	// rotten are the segments whose batches in shared files got a flipped bit.
	rotten map[string]bool
}

// sharedFile is one release of a file.
type sharedFile struct {
	broker int
	name   string
}

// inode identifies a file under all its names. The number alone may go to a later file.
type inode struct {
	broker int
	number uint64
	born   unix.StatxTimestamp
}

func newSharedFiles() *sharedFiles {
	return &sharedFiles{map[sharedFile]bool{}, map[sharedFile]bool{}, map[sharedFile]bool{}, map[inode]sharedFile{}, map[string]bool{}}
}

// look notes the files in the brokers' journal directories. It skips those that it cannot see.
func (s *sharedFiles) look(c *cluster) {
	const statBlockBytes = 512
	for id := 1; id <= len(c.brokers); id++ {
		names, _ := filepath.Glob(filepath.Join(c.dataDir(id), "journal", "*"))
		for _, name := range names {
			var st unix.Statx_t
			if unix.Statx(unix.AT_FDCWD, name, 0, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st) != nil {
				continue
			}
			node := inode{id, st.Ino, st.Btime}
			if was, ok := s.last[node]; ok && was.name != name {
				s.reused[was] = true
			}
			if f := (sharedFile{id, name}); strings.HasSuffix(name, ".shared") {
				s.last[node], s.released[f] = f, true
				if st.Blocks*statBlockBytes < st.Size {
					s.punched[f] = true
				}
			}
		}
	}
}

// damagedBatch matches the line that a broker logs about a wrong batch in a shared file. Its group
// is the segment.
var damagedBatch = regexp.MustCompile(`segment is corrupt; repairing it.* a batch that it refers to is damaged: (\S+\.segment):.*`)

// checkDamage reports batches in shared files that were damaged without a flipped bit. Clients
// rarely notice that, because the broker repairs them from other replicas.
func (s *sharedFiles) checkDamage(t *tally, c *cluster) error {
	for i, b := range c.brokers {
		said, err := os.ReadFile(b.log)
		if err != nil {
			return fmt.Errorf("read log of %s: %w", b.name, err)
		}
		for _, m := range damagedBatch.FindAllStringSubmatch(string(said), -1) {
			if !s.rotten[filepath.Join(c.dataDir(i+1), m[1])] {
				t.report(lost, "%s has lost a batch without bit rot: %s", b.name, m[0])
			}
		}
	}
	return nil
}

// finish returns a sentence for the report. A long run without a shared file has not tested them.
func (s *sharedFiles) finish(t *tally, length time.Duration) string {
	if len(s.released) == 0 && length >= sharedWithin {
		t.report(stuck, "no broker has released a shared file in %s", length)
	}
	return fmt.Sprintf("Brokers released at least %d shared files, punched holes in %d, and used %d again.", len(s.released), len(s.punched), len(s.reused))
}

// flipReferred flips a bit in a batch to which a segment refers. It returns false if the batch that
// it picks is in no released file. The layout of a reference is in docs/formats/segment.md.
func flipReferred(dataDir, segment string, random *rand.Rand) (bitFlip, bool, error) {
	const magic, referenceBytes = "\xd4WRF", 85
	b, err := os.ReadFile(segment)
	if errors.Is(err, fs.ErrNotExist) {
		return bitFlip{}, false, nil
	}
	if err != nil {
		return bitFlip{}, false, fmt.Errorf("rot: %w", err)
	}
	at := bytes.Index(b, []byte(magic))
	if at < 0 || at+referenceBytes > len(b) {
		return bitFlip{}, false, nil
	}
	// If a value has the magic by chance, no file has its number.
	use, position := binary.BigEndian.Uint64(b[at+8:]), int64(binary.BigEndian.Uint64(b[at+16:]))
	x, ok, err := flipIn(filepath.Join(dataDir, "journal", fmt.Sprintf("%016x.shared", use)), position, position+largeBytesMin, random)
	x.segment = segment
	return x, ok, err
}
