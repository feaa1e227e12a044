package disk

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestInodesLimitTheFreeSpace(t *testing.T) {
	for _, c := range []struct{ inodes, left, want uint64 }{
		{0, 0, 700}, {65536, 60000, 700}, {65536, 8192 + reservedInodes, 125}, {65536, reservedInodes, 0}, {65536, 0, 0},
	} {
		st := unix.Statfs_t{Bsize: 1, Blocks: 1050, Bfree: 750, Bavail: 700, Files: c.inodes, Ffree: c.left}
		if got := usableBytes(&st); uint64(got) != c.want {
			t.Errorf("with %d of %d inodes, %d bytes are free, want %d", c.left, c.inodes, got, c.want)
		}
	}
}
