package fetcher

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// batch returns n records in epoch 3. Each has its offset as its value.
func batch(b record.Builder, base, n record.Offset) record.Batch {
	for o := base; o < base+n; o++ {
		b.Add(1000, []byte("k"), fmt.Append(nil, o))
	}
	out, _ := b.Build(base)
	out.SetEpoch(3)
	return out
}

func plain(base, n record.Offset) record.Batch { return batch(record.Builder{}, base, n) }

func transactional(base, n record.Offset) record.Batch {
	return batch(record.Builder{Producer: &record.Producer{ID: 7}, Transactional: true}, base, n)
}

func marker(at record.Offset) record.Batch {
	return batch(record.Builder{Producer: &record.Producer{ID: 7}, Transactional: true, Control: true}, at, 1)
}

func compacted(b record.Batch, keep ...record.Offset) record.Batch {
	out, _ := b.Retain(new(record.Reader), func(one *record.Record) bool { return slices.Contains(keep, one.Offset) })
	return out
}

// answer is from a source whose producer 7 has aborted the transaction at offset 10.
func answer(batches ...record.Batch) *kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.RecordBatches, p.LastStableOffset, p.LogStartOffset = slices.Concat(batches...), math.MaxInt64, 0
	p.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{{ProducerID: 7, FirstOffset: 10}}
	return &p
}

// checkLog checks what a log requires of mirrored batches.
func checkLog(t *testing.T, from record.Offset, c conversion) {
	t.Helper()
	for _, b := range c.batches {
		if err := b.Check(); err != nil || b.BaseOffset() != from || b.ProducerID() != -1 || b.Transactional() || b.Control() || b.Compacted() {
			t.Fatalf("after offset %d: header %x, %v", from, b[:record.HeaderBytes], err)
		}
		from = b.NextOffset()
	}
	if n := len(c.batches); from != c.next || n > 0 && c.batches[n-1].SourceEpoch() != c.epoch {
		t.Fatalf("the batches end at %d, but the position is %+v", from, c.position)
	}
}

func TestConvert(t *testing.T) {
	damaged, old := plain(12, 1), plain(12, 1)[:30]
	damaged[len(damaged)-1], old[magicAt] = 9, 1
	undecided := answer(plain(10, 1), plain(11, 1))
	undecided.LastStableOffset = 11
	for name, c := range map[string]struct {
		in        *kmsg.FetchResponseTopicPartition
		atStart   bool
		want, err string // want has the records and the end of each batch
	}{
		"nothing":           {in: answer()},
		"abort and commit":  {in: answer(transactional(10, 2), marker(12), transactional(13, 1), marker(14)), want: "[]13 [13]14 []15"},
		"emptied marker":    {in: answer(transactional(10, 1), compacted(marker(11)), transactional(12, 1)), want: "[]12 [12]13"},
		"compacted":         {in: answer(compacted(plain(12, 5), 13, 15), compacted(plain(17, 2))), want: "[]12 [13 15]17 []19"},
		"ends in a batch":   {in: answer(plain(10, 1), plain(20, 5)[:70]), want: "[10]11"},
		"undecided":         {in: undecided, want: "[10]11"},
		"cut by the start":  {in: answer(plain(8, 4)), atStart: true, want: "[10 11]12"},
		"cut, compressed":   {in: answer(batch(record.Builder{Codec: record.Zstd}, 8, 4)), atStart: true, want: "[10 11]12"},
		"cut to nothing":    {in: answer(compacted(plain(8, 4), 8)), atStart: true, want: "[]12"},
		"overlaps the log":  {in: answer(plain(8, 4)), err: "diverged"},
		"goes back":         {in: answer(plain(10, 1), plain(10, 1)), want: "[10]11", err: "diverged"},
		"above 2^32":        {in: answer(plain(1<<32, 1)), want: "[]2147483657 []4294967296 [4294967296]4294967297"},
		"jumps to 2^62":     {in: answer(plain(1<<62, 1)), err: "only offsets"},
		"wrong CRC":         {in: answer(plain(10, 1), damaged), want: "[10]11", err: "CRC"},
		"short, old format": {in: answer(old), err: "format 1"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := convert(position{next: 10, epoch: 2}, c.atStart, c.in)
			checkLog(t, 10, got)
			var all []string
			for _, b := range got.batches {
				var offsets []record.Offset
				for one := range new(record.Reader).Records(b) {
					if offsets = append(offsets, one.Offset); string(one.Value) != fmt.Sprint(one.Offset) || one.Timestamp != 1000 {
						t.Errorf("record %+v", one)
					}
				}
				if all = append(all, fmt.Sprintf("%v%d", offsets, b.NextOffset())); b.SourceEpoch() != 3 {
					t.Errorf("epoch %d at offset %d", b.SourceEpoch(), b.BaseOffset())
				}
			}
			if strings.Join(all, " ") != c.want || (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("got %v, %v; want %s, %s", all, err, c.want, c.err)
			}
		})
	}
}

// Whatever a source sends, the result continues the log, and the response does not change.
func FuzzConvert(f *testing.F) {
	f.Add(answer(transactional(10, 2), marker(12), compacted(plain(1<<33, 3), 1<<33)).RecordBatches, uint32(10), false)
	for codec := range record.Zstd + 1 {
		f.Add([]byte(batch(record.Builder{Codec: codec}, 0, 200)), uint32(100), true)
	}
	f.Fuzz(testalloc.Within(2*record.DecompressedBytesMax, func(t *testing.T, data []byte, from uint32, atStart bool) {
		p := answer(data)
		for b, err := range record.Batches(p.RecordBatches) {
			if err == nil {
				b.SetCRC() // so that mutations get past it
			}
		}
		sent := bytes.Clone(p.RecordBatches)
		got, _ := convert(position{next: record.Offset(from)}, atStart, p)
		if checkLog(t, record.Offset(from), got); !bytes.Equal(sent, p.RecordBatches) {
			t.Error("the response has changed")
		}
	}))
}
