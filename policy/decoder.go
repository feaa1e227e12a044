package policy

import (
	"context"
	"fmt"
	"iter"

	"cel.dev/cel-go/common/types/ref"

	"tidewater/internal/limit/memory"
	"tidewater/schema/serde"
)

const (
	// nodesMax limits the fields and items of one value. In Avro, these need no bytes.
	nodesMax = 100_000
	// depthMax limits their nesting.
	depthMax = 100
	// fewFields is the size up to which an object is searched field by field.
	fewFields = 32
	// nodesPerCheck is how many nodes are added between two checks of the context.
	nodesPerCheck = 32
)

const (
	errNodes = violationError("has more than 100,000 fields and items")
	errDepth = violationError("is nested deeper than 100 levels")
	errGrown = violationError("becomes too large with the masks")
)

type nodeKind uint8

const (
	nullNode    nodeKind = iota
	boolNode             // number is 0 or 1
	intNode              // number has the bits of an int64
	uintNode             // number
	doubleNode           // number has the bits of a float64
	numberNode           // text is a JSON number
	decimalNode          // text is Avro's unscaled decimal, and number its scale
	stringNode           // text
	escapedNode          // text is a JSON string with its quotes and escapes
	bytesNode            // text
	listNode             // number is the count of its items
	objectNode           // number is the count of its fields
)

// node is a part of a decoded value. The parts of a list or object follow it in decoder.nodes.
type node struct {
	name, text string
	number     uint64
	end        int32 // the index after the node and all its parts
	from, to   int32 // its bytes, in JSON
	kind       nodeKind
	isRecord   bool         // a schema lists its fields, so null stands for an absent one
	connect    *connectType // nil outside the payload of an envelope
	shown      ref.Val      // the node for CEL. Most get it when a rule first reads them
}

func (n *node) hasParts() bool { return n.kind == objectNode || n.kind == listNode }

// unescaped returns the text of a node, without JSON's quotes and escapes.
func (n *node) unescaped() string {
	if n.kind == escapedNode {
		return unescape(n.text)
	}
	return n.text
}

// noNode is the index of a missing node. It has no parts.
const noNode = -1

// parts returns the indexes of the fields or items of a node.
func (d *decoder) parts(at int32) iter.Seq[int32] {
	return func(yield func(int32) bool) {
		for i := at + 1; at != noNode && i < d.nodes[at].end && yield(i); {
			i = d.nodes[i].end
		}
	}
}

// find returns the index of a node's first field with a name, or noNode.
func (d *decoder) find(at int32, name string) int32 {
	for i := range d.parts(at) {
		if d.nodes[i].name == name {
			return i
		}
	}
	return noNode
}

// textOf returns the text of a node's field, or "".
func (d *decoder) textOf(at int32, name string) string {
	if i := d.find(at, name); i != noNode {
		return d.nodes[i].unescaped()
	}
	return ""
}

// decoder reads one key or value at a time. It makes the nodes, which have the original, and the
// masked copy. JSON and Avro are copied with edits, so all bytes that no mask matches stay as they
// are.
type decoder struct {
	// Its Reason can quote the record, so it is never used.
	serde.Reader
	memory *memory.Budget
	ctx    context.Context
	in     string // a copy of Data, which the texts of nodes are parts of
	nodes  []node
	// root is the index of the payload in Connect's envelope, and otherwise 0.
	root    int32
	connect connectSchemas
	// embeddedBytes is 0, unless in is JSON within a string: see embeddedBytesMax.
	embeddedBytes int
	// grownBytes is what masks have added so far to the documents that enclose in.
	grownBytes int
	// repeated is set if an object has two fields with the same name.
	repeated bool
	isJSON   bool
	// selected is that of the current rule. otherCase is set if it has read such a field of an object
	// that has the name in another case.
	selected  []string
	otherCase bool

	masker *masker
	out    []byte
	copied int   // in[:copied] is in out, with its edits
	misfit error // why a mask cannot be applied

	steps       int // of Protobuf's walks, Avro's empty values, and one rule's comparisons
	decodeSteps int // see serde.DecodeStepsMax
}

func (d *decoder) reset(ctx context.Context, in []byte, m *masker) {
	clear(d.nodes)
	*d = decoder{Reader: serde.Reader{Data: in}, memory: d.memory, ctx: ctx, in: string(in), nodes: d.nodes[:0], masker: m, out: d.out[:0], connect: d.connect}
	if m != nil {
		m.matched = 0
	}
}

// decode reads all of a key or value. With a masker, out then has the masked data, unless misfit is
// set.
func (d *decoder) decode(ctx context.Context, e typedPayload, m *masker) (err error) {
	d.reset(ctx, e.data, m)
	switch {
	case e.Message != nil:
		return d.protobuf(e.Message, e.data)
	case e.Avro != nil:
		if err = d.avro("", e.Avro, m.root(), 0); err == nil && !d.AvroEnd() {
			err = errAvro
		}
	default:
		d.isJSON = true
		if err = d.json(); err == nil && e.JSON == nil {
			d.unwrapEnvelope()
		}
		if err == nil && m != nil {
			d.maskDocument()
		}
	}
	if err == nil && m != nil {
		d.cut(len(d.in), len(d.in))
	}
	return err
}

// add adds a node without parts, or begins one with parts.
func (d *decoder) add(name string, kind nodeKind, text string, number uint64) error {
	if len(d.nodes) >= nodesMax {
		return errNodes
	}
	// One node can take milliseconds: each mask is compared with each alias of its field.
	if len(d.nodes)%nodesPerCheck == nodesPerCheck-1 && d.ctx.Err() != nil {
		return d.ctx.Err()
	}
	d.nodes = append(d.nodes, node{name: name, kind: kind, text: text, number: number, end: int32(len(d.nodes) + 1)})
	return nil
}

// open begins a list or object. It returns the index for close.
func (d *decoder) open(name string, kind nodeKind, depth int) (int, error) {
	if depth >= depthMax {
		return 0, errDepth
	}
	at := len(d.nodes)
	return at, d.add(name, kind, "", 0)
}

// close ends a list or object after its parts.
func (d *decoder) close(at int) {
	n := &d.nodes[at]
	n.end = int32(len(d.nodes))
	for i := int32(at + 1); i < n.end; i = d.nodes[i].end {
		n.number++
	}
}

// closeNamed is close for an object whose names come from the value.
func (d *decoder) closeNamed(at int) {
	d.close(at)
	n := &d.nodes[at]
	if n.number > fewFields {
		names := make(map[string]struct{}, n.number)
		for i := int32(at + 1); i < n.end; i = d.nodes[i].end {
			names[d.nodes[i].name] = struct{}{}
		}
		d.repeated = d.repeated || len(names) < int(n.number)
		return
	}
	for i := int32(at + 1); i < n.end; i = d.nodes[i].end {
		for j := d.nodes[i].end; j < n.end; j = d.nodes[j].end {
			d.repeated = d.repeated || d.nodes[i].name == d.nodes[j].name
		}
	}
}

// cut leaves in[from:to] out of the masked copy. The caller may then append to out what takes its
// place. Cuts come in the order of in, and do not overlap.
func (d *decoder) cut(from, to int) {
	d.out, d.copied = append(d.out, d.in[d.copied:from]...), to
	if d.grownBytes+len(d.out) > len(d.in)+growthBytesMax {
		d.out, d.misfit = d.out[:0], errGrown
	}
}

// refuse notes that a mask does not fit a field.
func (d *decoder) refuse(m *mask) {
	if d.misfit == nil {
		d.misfit = violationError(fmt.Sprintf("has a field %s of a type that %s does not fit; use remove, or replace with a value of that type",
			m.Name(), m.Action))
	}
}
