package kafka

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"tidewater/internal/reference"
)

// Shows that the reference page says which versions are served. It is made of the table in api.go
// and of testdata/kafka-apis.txt.
func TestReferenceOfTheKafkaAPI(t *testing.T) {
	reference.Check(t, "kafka-api.md", apiPageText(t))
}

func apiPageText(t *testing.T) string {
	text, err := os.ReadFile("testdata/kafka-apis.txt")
	if err != nil {
		t.Fatal(err)
	}
	served := newServer(newWorld(newFakeCluster()).config().withDefaults()).apis
	var b strings.Builder
	b.WriteString(`# Kafka API versions

This page is made from the code by ` + "`make reference`" + `. It lists the versions that brokers offer to clients.
They are those of Apache Kafka 4.4, unless the row says otherwise.
The comment at the top of each API's file in ` + "`broker/kafka`" + ` explains how it behaves. The files are named after the API keys.

| API (key) | versions | notes |
|---|---|---|
`)
	seen := 0
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n")[1:] {
		columns := strings.Split(line, "|")
		f := strings.Fields(columns[0])
		if len(columns) != 3 || len(f) != 4 {
			t.Fatalf("testdata/kafka-apis.txt: %q", line)
		}
		key, err := strconv.ParseInt(f[0], 10, 16)
		if err != nil {
			t.Fatal(err)
		}
		here, note := "–", columns[2]
		if a := served[int16(key)]; a != nil {
			here, note = versions(strconv.Itoa(int(a.min)), strconv.Itoa(int(a.max))), columns[1]
			seen++
		}
		if kafka := versions(f[2], f[3]); kafka != here {
			here += " (Kafka: " + kafka + ")"
		}
		fmt.Fprintf(&b, "| %s (%d) | %s | %s |\n", f[1], key, here, strings.TrimSpace(note))
	}
	if seen != len(served) {
		t.Errorf("%d APIs are served, testdata/kafka-apis.txt names %d of them", len(served), seen)
	}
	return b.String()
}

func versions(min, max string) string {
	switch {
	case min == "-":
		return "–"
	case min == max:
		return min
	}
	return min + "–" + max
}
