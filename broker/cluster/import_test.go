package cluster

import (
	"strings"
	"testing"

	"tidewater/internal/record"
)

// Any user can leave deletions and kept tables behind. A command that is too large would keep a
// restored cluster from ever starting.
func TestImportSplitsDeletionsAndKeptTables(t *testing.T) {
	const count = 5000
	from := &View{}
	from.deletions, from.keptTables = map[record.TopicID]*Deletion{}, map[record.TopicID]*KeptTable{}
	for n := range count {
		id, name := record.TopicID{1, byte(n >> 8), byte(n)}, strings.Repeat("x", 249)
		from.deletions[id], from.keptTables[id] = &Deletion{Topic: id, Name: name}, &KeptTable{Topic: id, Name: name}
	}
	cmds, err := planImport(&View{}, from, ImportOptions{})
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, c := range cmds {
		if found += len(c.Deletions) + len(c.KeptTables); len(marshal(c)) > CommandBytesMax {
			t.Errorf("a command has %d bytes", len(marshal(c)))
		}
	}
	if found != 2*count {
		t.Errorf("the commands have %d entries", found)
	}
}
