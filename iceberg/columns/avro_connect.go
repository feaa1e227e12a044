package columns

import "github.com/twmb/avro"

// connectBases are the types of Connect that Avro's types stand for.
var connectBases = map[string]string{"int": "int32", "long": "int64", "string": "string", "record": "struct"}

// connectLayout returns the layout of a type that Connect's Avro converter has marked as one of
// logicalTypes, or nil.
func connectLayout(n *avro.SchemaNode) *layout {
	name, _ := n.Props["connect.name"].(string)
	logical, ok := logicalTypes[name]
	if !ok || logical.base != connectBases[n.Type] {
		return nil
	}
	l := &layout{wire: wireBytes, column: &Type{Kind: logical.kind}, micros: logical.encoding.toMicros()}
	switch n.Type {
	case "int":
		l.wire = wireInt
	case "long":
		l.wire = wireLong
	case "record":
		if f := n.Fields; len(f) != 2 || f[0].Type.Type != "int" || f[1].Type.Type != "bytes" {
			return nil
		}
		l.wire = wireScaled
	}
	return l
}

// scaled reads a value of wireScaled.
func (w *avroWalk) scaled() (unscaled []byte, scale int64, ok bool) {
	if scale, ok = w.long(); !ok {
		return nil, 0, false
	}
	unscaled, ok = w.bytes(&layout{wire: wireBytes})
	return unscaled, scale, ok
}
