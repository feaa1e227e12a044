package main

import (
	"fmt"
	"strings"
	"testing"
)

// linked returns the flags for a source with the topic "t", and for a cluster that mirrors it.
func linked(t *testing.T) (there, here, address string) {
	source, bs := newBrokers(t, 1, 1), newBrokers(t, 1, 1)
	source.start(0)
	bs.start(0)
	address = "--source=" + source.list("kafka-addr", []int{0})
	must(t, "", "topic", "create", "t", source.kafka())
	must(t, "", "link", "create", "old", address, "--topic", "t", bs.kafka())
	printsSoon(t, "0s", "link", "describe", "old", bs.kafka())
	return source.kafka(), bs.kafka(), address
}

func TestCutoverAsksOnATerminalAndOutlivesItsCommand(t *testing.T) {
	t.Parallel()
	_, here, _ := linked(t)
	cutover := []string{"link", "cutover", "old", "t", "--when-quiet", "1h", "--timeout", "2h", here}
	converse := func(steps ...[2]string) {
		term := onTerminal(t, command(t.Context(), cutover...))
		for _, step := range steps {
			until(t, step[0], func() error { return term.shows("(?s).*" + step[0] + ".*") })
			fmt.Fprint(term.keys, step[1])
		}
		if term.c.Wait() == nil {
			t.Error("the command has succeeded")
		}
	}
	converse([2]string{`Continue\?`, "n\n"}, [2]string{"nothing was changed"})
	prints(t, "t +mirroring", "link", "describe", "old", here)
	converse([2]string{`Continue\?`, "y\n"}, [2]string{"step catch-up", "\x03"}, [2]string{"the brokers continue the cutover"})

	refused(t, append(cutover, "--no-block"), "with --no-block=false")
	refused(t, append(cutover, "--when-quiet", "90m"), "repeat these flags")
	refused(t, append(cutover, "--timeout", "1ms"), "topic t is mirroring")
}

func TestLinkCommandsExplainMistakes(t *testing.T) {
	t.Parallel()
	there, here, address := linked(t)
	must(t, "", "topic", "create", "a.b", there)
	must(t, "", "topic", "create", "a_b", here)
	prints(t, "a.b +skipped", "link", "create", "new", address, "--dry-run", here)
	refused(t, []string{"link", "alter", "old", "--topic-prefix", "a.*", here}, "no pattern")

	must(t, "one\n", "produce", "t", there)
	printsSoon(t, "one", "consume", "t", "--from", "earliest", here)
	if _, bad, _ := cli(t, "two\n", "produce", "t", here); !strings.Contains(bad, "mirror topic") {
		t.Errorf("produce says %q", bad)
	}
	refused(t, []string{"topic", "trim", "t", "--partition", "0", "--before", "1", here}, "mirror topic")

	must(t, "", "group", "seek", "g\x1b[2J", "t", "--to", "0", there)
	must(t, "", "link", "cutover", "old", "t", here)
	printsSoon(t, `g\x1b[2J`, "group", "list", here)
	refused(t, []string{"link", "pause", "old", "t", here}, "is cut over")
}
