package tablefile

import (
	"errors"
	"hash/maphash"
	"slices"

	"github.com/apache/arrow-go/v18/parquet"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
)

// Each column of a struct says by its levels where the struct is null, and how long the lists
// around it are. The library believes one column, and panics if another has fewer values. That
// happens in a goroutine of its own, so it would end the process.

var errLevels = errors.New("its levels contradict each other, or those of another column")

// nesting checks the repetition and definition levels of a column chunk.
type nesting struct {
	// listed has, for each repetition level, the definition level from which that list has an item.
	listed        []int16
	defMax, defAt int16 // defAt is the level of the last entry
	structs       []*structLevels
}

// structLevels is what a column says about a struct around it.
type structLevels struct {
	node     pqschema.Node
	def, rep int16
	sum      maphash.Hash
}

// structKey names a struct in a row group.
type structKey struct {
	group int
	node  pqschema.Node
}

func newNesting(column *pqschema.Column, seed maphash.Seed) *nesting {
	var path []pqschema.Node
	for node := column.SchemaNode(); node.Parent() != nil; node = node.Parent() {
		path = append(path, node)
	}
	n := &nesting{listed: []int16{0}}
	for _, node := range slices.Backward(path) {
		if node.RepetitionType() != parquet.Repetitions.Required {
			n.defMax++
		}
		if node.RepetitionType() == parquet.Repetitions.Repeated {
			n.listed = append(n.listed, n.defMax)
		}
		if group, ok := node.(*pqschema.GroupNode); ok && group.NumFields() > 1 && n.defMax > 0 {
			s := &structLevels{node: node, def: n.defMax, rep: int16(len(n.listed) - 1)}
			s.sum.SetSeed(seed)
			n.structs = append(n.structs, s)
		}
	}
	return n
}

// add takes the levels of the next entry, and reports whether they are possible.
func (n *nesting) add(def, rep int16) bool {
	// An entry continues only a list that has an item, and is an item itself.
	if def < 0 || def > n.defMax || rep < 0 || int(rep) >= len(n.listed) || min(def, n.defAt) < n.listed[rep] {
		return false
	}
	n.defAt = def
	for _, s := range n.structs {
		if rep <= s.rep { // other entries continue a list inside the struct
			_, _ = s.sum.Write([]byte{byte(rep), byte(min(def, s.def))}) // fieldDepthMax fits into a byte
		}
	}
	return true
}

// compare checks the chunk against the other columns of its row group, and adds it to seen.
func (n *nesting) compare(group int, seen map[structKey]uint64) error {
	for _, s := range n.structs {
		key := structKey{group, s.node}
		if sum, ok := seen[key]; ok && sum != s.sum.Sum64() {
			return errLevels
		}
		seen[key] = s.sum.Sum64()
	}
	return nil
}
