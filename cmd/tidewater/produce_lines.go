package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// lineBytesMax bounds one input line of produce. No batch can be larger.
	lineBytesMax = 32 << 20
	// A round of lines ends at either size, or roundLinger after its first line.
	roundLinesMax, roundBytesMax, roundLinger = 50_000, 16 << 20, 100 * time.Millisecond
	// A round also ends after a line of this size. The client refuses a record of about 1 MB by
	// itself, and would still send the later ones.
	largeLineBytes = 512 << 10
	// linesAhead is how many lines are read while a round waits for its acks.
	linesAhead = 256
)

// inputLine is a line of produce with its record, or with the reason why it has none.
type inputLine struct {
	number int
	record kgo.Record
	err    error
}

// readLines sends lines until the input ends, a line has an error, or ctx ends.
func readLines(ctx context.Context, in io.Reader, parse func([]byte) (kgo.Record, error), out chan<- *inputLine) {
	defer close(out)
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, lineBytesMax)
	for number, more := 1, true; more; number++ {
		line := &inputLine{number: number}
		if lines.Scan() {
			line.record, line.err = parse(bytes.Clone(lines.Bytes()))
		} else if line.err = lines.Err(); line.err == nil {
			return
		}
		more = line.err == nil
		select {
		case out <- line:
		case <-ctx.Done():
			return
		}
	}
}

// nextRound returns the next lines to send. The error, also io.EOF, applies after them.
func nextRound(ctx context.Context, in <-chan *inputLine) (round []*inputLine, _ error) {
	var due <-chan time.Time
	for size := 0; len(round) < roundLinesMax && size < roundBytesMax; {
		select {
		case line := <-in:
			if line == nil {
				return round, io.EOF
			}
			if line.err != nil {
				return round, fmt.Errorf("line %d: %w", line.number, line.err)
			}
			lineBytes := len(line.record.Key) + len(line.record.Value)
			if round, size = append(round, line), size+lineBytes; lineBytes >= largeLineBytes {
				return round, nil
			}
			if due == nil {
				due = time.After(roundLinger)
			}
		case <-due:
			return round, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return round, nil
}

// lineProducer sends lines in rounds. Its client flushes manually, so no line can pass a refused
// one in its partition.
type lineProducer struct {
	client *kgo.Client
	acked  int64
}

// run sends all lines, and waits for their acks. It stops at the first error.
func (p *lineProducer) run(ctx context.Context, in io.Reader, parse func([]byte) (kgo.Record, error)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lines := make(chan *inputLine, linesAhead)
	go readLines(ctx, in, parse, lines) // a read of standard input cannot be interrupted, so nothing waits for it
	for {
		round, end := nextRound(ctx, lines)
		if err := p.send(ctx, round); err != nil || end == io.EOF {
			return errors.Join(err, ctx.Err())
		}
		if end != nil {
			return end
		}
	}
}

// send waits for the acks of some lines. If the broker refuses one, all earlier ones are stored.
func (p *lineProducer) send(ctx context.Context, lines []*inputLine) error {
	for _, line := range lines {
		p.client.Produce(ctx, new(line.record), func(_ *kgo.Record, err error) { line.err = err })
	}
	if err := p.client.Flush(ctx); err != nil {
		return fmt.Errorf("wait for acks: %w", err)
	}
	failed := slices.DeleteFunc(slices.Clone(lines), func(l *inputLine) bool { return l.err == nil })
	if p.acked += int64(len(lines) - len(failed)); len(failed) == 0 {
		return nil
	}
	// After any other error a record may be stored, so it must not be sent again.
	for _, line := range failed {
		if !errors.Is(line.err, kerr.InvalidRecord) && !errors.Is(line.err, kerr.MessageTooLarge) {
			return line.err
		}
	}
	if len(lines) == 1 {
		return p.refusal(lines[0])
	}
	// The broker refuses a whole batch, and the client does not say for which record. Halving finds it.
	if err := p.send(ctx, failed[:len(failed)/2]); err != nil {
		return err
	}
	return p.send(ctx, failed[len(failed)/2:])
}

// refusal returns the error for the first refused line. Other partitions may have taken later ones.
func (p *lineProducer) refusal(line *inputLine) error {
	if later := p.acked - int64(line.number-1); later > 0 {
		return fmt.Errorf("line %d: %w (the topic already has %s, which a run from this line would repeat)", line.number, line.err, count(later, "later line"))
	}
	return fmt.Errorf("line %d: %w", line.number, line.err)
}
