package columns

// ColumnOverflow has the members of a value that have no column, as a JSON object. The objects and
// arrays around them are there, too, so each member has the same path as in the value:
//
//	value     {"id": 7, "items": [{"n": 1}, {"n": 2, "x": [1, "a"]}]}
//	overflow  {"items": [null,{"x": [1, "a"]}]}

// writeOverflow fills ColumnOverflow for the current value.
func (in *Inferred) writeOverflow() {
	if len(in.rest) == 0 {
		in.p.null(in.overflow, 0, in.overflow.def-1)
		return
	}
	leaf := in.overflow.leaf
	in.p.At = 0
	leaf.Data, _ = in.p.appendSpans(leaf.Data, in.rest)
	leaf.endBytes(0)
}

// appendSpans reads the object or array at the cursor, and appends the spans that are in it. It
// returns the later spans.
func (p *jsonWalk) appendSpans(dst []byte, spans []memberSpan) ([]byte, []memberSpan) {
	open := p.Peek()
	dst = append(dst, open)
	p.Each(func(_ []byte, from int) bool {
		value := p.At
		p.Skip(0)
		switch {
		case len(spans) > 0 && spans[0].from == from:
			dst, spans = append(dst, p.Data[from:p.At]...), spans[1:]
		case len(spans) > 0 && spans[0].from < p.At:
			p.At = value
			dst, spans = p.appendSpans(append(dst, p.Data[from:value]...), spans)
		case open == '[':
			dst = append(dst, "null"...)
		default:
			return true
		}
		dst = append(dst, ',')
		return true
	})
	dst[len(dst)-1] = open + 2 // replaces the last comma
	return dst, spans
}

// AppendContent appends a form of a JSON text that has no white space, and no parts that consist
// only of null, [] and {}. Whether ColumnOverflow has those depends on the columns that the table
// had at the time. A text that is not JSON is appended as it is.
func AppendContent(dst, text []byte) []byte {
	var p jsonWalk
	if p.begin(text); !p.Skip(0) || !p.JSONEnd() {
		return append(dst, text...)
	}
	p.At = 0
	return p.appendContent(dst)
}

// appendContent is AppendContent for the valid value at the cursor.
func (p *jsonWalk) appendContent(dst []byte) []byte {
	open, at := p.Peek(), p.At
	if open != '{' && open != '[' {
		if p.Skip(0); open == 'n' {
			return dst
		}
		return append(dst, p.Data[at:p.At]...)
	}
	start, empty := len(dst), true
	dst = append(dst, open)
	p.Each(func(name []byte, _ int) bool {
		member := len(dst)
		dst = AppendBytes(dst, name)
		value := len(dst)
		if dst = p.appendContent(dst); len(dst) > value {
			empty = false
		} else if open == '{' {
			dst = dst[:member]
			return true
		}
		dst = append(dst, ',')
		return true
	})
	if empty {
		return dst[:start]
	}
	return append(dst, open+2)
}
