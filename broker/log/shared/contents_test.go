package shared

import (
	"encoding/hex"
	"reflect"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// goldenContents are those of use 9 with goldenRows.
const goldenContents = "54574a4387eb5490090000000000000002000000" +
	"01000000000000000000000000000002030000000400000000000000010000000300000000000000" +
	"05000000000000000000000000000000060000000700000000000000040000000800000001000000"

const goldenBytes = 16 * disk.BlockBytes

var goldenRows = []Row{
	{Group: record.PartitionID{Topic: record.TopicID{1, 15: 2}, Partition: 3}, Index: 4, From: 0x1000, To: 0x3000},
	{Group: record.PartitionID{Topic: record.TopicID{5}, Partition: 6}, Index: 7, From: 0x4000, To: 0x8000, AfterCopied: true},
}

// The contents keep their bytes, and belong to one use.
func TestContentsKeepTheirFormat(t *testing.T) {
	f, err := disk.NewMem(0).Create("f")
	if err != nil {
		t.Fatal(err)
	}
	if err := WriteContents(f, goldenBytes, 9, goldenRows); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, disk.BlockBytes)
	if _, err := f.ReadAt(b, goldenBytes-disk.BlockBytes); err != nil {
		t.Fatal(err)
	}
	if got := hex.EncodeToString(b[:contentsHeadBytes+2*rowBytes]); got != goldenContents {
		t.Errorf("wrote %s", got)
	}
	if c, err := readContents(f, 9); err != nil || !reflect.DeepEqual(c.rows, goldenRows) {
		t.Errorf("read %+v, %v", c, err)
	}
	if _, err := readContents(f, 10); err == nil {
		t.Error("a later use of the file accepts the contents of this one")
	}
}

// Whatever the bytes are, the ranges of decoded contents follow each other inside the file.
func FuzzContents(f *testing.F) {
	golden, _ := hex.DecodeString(goldenContents)
	f.Add(golden)
	f.Fuzz(testalloc.Bounded(func(t *testing.T, b []byte) {
		c, err := decodeContents(b, 9, goldenBytes)
		if err != nil {
			return
		}
		for n := range c.ranges() {
			if c.start(n) > c.start(n+1) {
				t.Fatalf("range %d of %+v ends before it begins", n, c)
			}
		}
	}))
}
