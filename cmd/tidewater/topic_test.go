package main

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
)

// 'topic describe' shows a size that the broker did not report as missing, never as 0.
func TestUnknownSizesAreNotZero(t *testing.T) {
	for _, c := range []struct {
		tag         []byte
		table, json string
	}{
		{nil, "[7 - -]", "[7,null,null]"},
		{logio.TieredSize{BucketBytes: -1, WaitingBytes: 3}.Encode(), "[7 - 3]", "[7,null,3]"},
		{logio.TieredSize{BucketBytes: 500}.Encode(), "[7 500 0]", "[7,500,0]"},
		{logio.TieredSize{WaitingBytes: 30, TailBytes: 20}.Encode(), "[7 20 10]", "[7,20,10]"},
	} {
		p := kmsg.DescribeLogDirsResponseDirTopicPartition{Size: 7}
		if c.tag != nil {
			p.UnknownTags.Set(logio.TieredSizeTag, c.tag)
		}
		size := sizeOf(&p)
		cells := []any{size.local, size.bucket, size.waiting}
		if text, err := json.Marshal(cells); err != nil || string(text) != c.json || fmt.Sprint(cells) != c.table {
			t.Errorf("got %v and %s, %v; want %s and %s", cells, text, err, c.table, c.json)
		}
	}
}
