package sql

import (
	"bytes"
	"math"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"tidewater/iceberg/columns"
	"tidewater/internal/regexcost"
)

var textTests = map[string]func(text, part []byte) bool{
	"contains": bytes.Contains, "starts_with": bytes.HasPrefix, "prefix": bytes.HasPrefix, "ends_with": bytes.HasSuffix, "suffix": bytes.HasSuffix,
}

func length(text []byte) int64 { return int64(utf8.RuneCount(text)) }

// characters returns a range of characters, counted from 0, to exclusive. It may exceed the text.
func characters(text []byte, from, to int64) value {
	start, end := 0, 0
	for n := int64(0); n < to && end < len(text); n++ {
		_, size := utf8.DecodeRune(text[end:])
		if end += size; n < from {
			start = end
		}
	}
	return bytesValue(text[start:end])
}

// finding is strict for a search for a[1] in a[0], which can be quadratic and cannot be cancelled.
func (c *call) finding(t valueType, fn function) *expr {
	return c.strict(t, func(r *row, a []value) value {
		if part := len(a[1].bytes); (len(a[0].bytes)-part)*(part/256) > c.bounds.patternSteps { // a step compares 256 bytes
			return r.fail("The search for a text of %d bytes takes too much work. Shorten it with left.", part)
		}
		return fn(r, a)
	})
}

// search binds the functions that test a text, or return a part of it.
func (c *call) search() *expr {
	if test := textTests[c.name]; test != nil {
		return c.takes(textType, textType).finding(boolType, func(_ *row, a []value) value { return boolValue(test(a[0].bytes, a[1].bytes)) })
	}
	switch c.name {
	case opLike:
		if c.takes(anyType, textType); c.args[0].kind != columns.Binary {
			c.takes(textType, textType)
		}
		return c.strict(boolType, func(r *row, a []value) value { return boolValue(matches(a[0].bytes, a[1].bytes, &r.cancelled)) })
	case "length", "len", "char_length":
		return c.takes(textType).strict(longType, func(_ *row, a []value) value { return exactValue(length(a[0].bytes)) })
	case "strlen", "octet_length":
		c.require(c.arg(0).isText() || c.args[0].kind == columns.Binary)
		return c.takes(anyType).strict(longType, func(_ *row, a []value) value { return exactValue(int64(len(a[0].bytes))) })
	case "strpos", "instr":
		return c.takes(textType, textType).finding(longType, func(_ *row, a []value) value {
			return exactValue(length(a[0].bytes[:max(bytes.Index(a[0].bytes, a[1].bytes), 0)]) + boolValue(bytes.Contains(a[0].bytes, a[1].bytes)).int())
		})
	case "substr", "substring":
		return c.optional(2, longType, exactValue(math.MaxInt32)).takes(textType, longType, longType).strict(textType, substring)
	case "left", "right":
		return c.takes(textType, longType).strict(textType, func(_ *row, a []value) value {
			n, all := a[1].int(), length(a[0].bytes)
			if n < 0 {
				n += all
			}
			if c.name == "left" {
				return characters(a[0].bytes, 0, n)
			}
			return characters(a[0].bytes, all-max(n, 0), all)
		})
	case "split_part":
		return c.takes(textType, textType, longType).finding(textType, func(_ *row, a []value) value {
			return bytesValue(nth(func(yield func([]byte) bool) { bytes.SplitSeq(a[0].bytes, a[1].bytes)(yield) }, a[2].int()))
		})
	case "string_split", "str_split", "split", "string_to_array":
		c.takes(textType, textType).fixed(1)
		return c.finding(c.listOf(textType), func(r *row, a []value) value {
			list := r.newList(textType)
			for part := range bytes.SplitSeq(a[0].bytes, a[1].bytes) {
				list.append(bytesValue(part))
			}
			if list.items == 0 {
				list.append(a[0])
			}
			return list.close()
		})
	case "trim", "ltrim", "rtrim":
		const spaces = " \u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u3000"
		trim := map[string]func([]byte, string) []byte{"trim": bytes.Trim, "ltrim": bytes.TrimLeft, "rtrim": bytes.TrimRight}[c.name]
		set := string(c.optional(1, textType, textValue(spaces)).takes(textType, textType).fixed(1).bytes)
		c.require(len(set) <= 128) // the work is the product of both lengths
		return c.strict(textType, func(_ *row, a []value) value { return bytesValue(trim(a[0].bytes, set)) })
	}
	return nil
}

// fromStart returns a position that counts from 1. A negative one counts from the end.
func fromStart(position, all int64) int64 {
	if position < 0 {
		return position + all + 1
	}
	return position
}

func substring(r *row, a []value) value {
	from, n := fromStart(a[1].int(), length(a[0].bytes))-1, a[2].int()
	// Here, DuckDB's answer depends on whether other rows of the column are all ASCII.
	if all := length(a[0].bytes); !a[1].isShort() || !a[2].isShort() || all > 0 && (a[1].int() < -all && n > 0 && from+n < all || from > all && n < 0) {
		return r.fail("The part of the text lies outside it. Use left or right.")
	}
	return characters(a[0].bytes, min(from, from+n), max(from, from+n))
}

// edit binds the functions that make a new text.
func (c *call) edit() *expr {
	switch c.name {
	case "lower", "lcase":
		return c.takes(textType).strict(textType, func(_ *row, a []value) value { return bytesValue(bytes.ToLower(a[0].bytes)) })
	case "upper", "ucase":
		sharpS := unicode.SpecialCase{{Lo: 'ß', Hi: 'ß', Delta: [3]rune{'ẞ' - 'ß'}}}
		return c.takes(textType).strict(textType, func(_ *row, a []value) value { return bytesValue(bytes.ToUpperSpecial(sharpS, a[0].bytes)) })
	case "decode":
		return c.takes(blobType).strict(textType, func(r *row, a []value) value {
			if !utf8.Valid(a[0].bytes) {
				return r.fail("The bytes are not UTF-8. Cast them to VARCHAR instead.")
			}
			return a[0]
		})
	case "replace":
		return c.takes(textType, textType, textType).finding(textType, func(r *row, a []value) value {
			if len(a[1].bytes) == 0 || !r.fits(len(a[0].bytes)+bytes.Count(a[0].bytes, a[1].bytes)*len(a[2].bytes)) {
				return a[0]
			}
			return bytesValue(bytes.ReplaceAll(a[0].bytes, a[1].bytes, a[2].bytes))
		})
	case "||", "concat", "concat_ws":
		return c.concat()
	}
	return nil
}

func (c *call) concat() *expr {
	for i, arg := range c.args {
		c.require(arg.kind != columns.Binary)
		c.args[i] = c.cast(arg, textType)
	}
	switch c.name {
	case "||":
		return c.strict(textType, func(r *row, a []value) value { return r.join(nil, a...) })
	case "concat":
		c.args = slices.Insert(c.args, 0, c.constant(c.span, textType, textValue("")))
	}
	separator := c.fixed(0).bytes
	return c.lazy(textType, func(r *row, args []*expr) value { return r.counted(r.join(separator, mapped(args[1:], r.eval)...)) })
}

// join leaves out the parts that are NULL.
func (r *row) join(separator []byte, parts ...value) value {
	texts, size := make([][]byte, 0, 4), 0
	for _, part := range parts {
		if part.set {
			texts, size = append(texts, part.bytes), size+len(part.bytes)+len(separator)
		}
	}
	if !r.fits(size) {
		return value{}
	}
	return bytesValue(bytes.Join(texts, separator))
}

// pattern is a regular expression. A search cannot be cancelled, so its work is limited before it
// begins: it takes at most cost steps for each byte of the text.
type pattern struct {
	*regexp.Regexp
	cost, stepsMax int
}

// instructions estimates the size of a compiled pattern.
func instructions(re *syntax.Regexp) int {
	n := 1 + len(re.Rune)
	if re.Op == syntax.OpCharClass {
		n = 1 + len(re.Rune)/32
	}
	for _, sub := range re.Sub {
		n += instructions(sub)
	}
	return n * max(re.Min, re.Max, 1)
}

// pattern compiles the second argument, between two texts. The last argument has the options.
func (c *call) pattern(before, after string) *pattern {
	text := string(c.fixed(1).bytes)
	options := string(c.fixed(len(c.args) - 1).bytes)
	c.require(len(options) <= 3 && strings.Trim(options, "gis") == "" && len(text) <= patternBytesMax)
	before = "(?" + strings.ReplaceAll(options, "g", "") + ":" + before
	// Parsing three bytes such as \pL takes kilobytes. Wide ranges that ignore case take time.
	c.spend(c.span, 4*len(text)+regexcost.Folded(before+text)/foldedPerNode)
	err := regexcost.Check(before + text)
	var tree *syntax.Regexp
	if err == nil {
		tree, err = regexcost.Parse(text)
	}
	if err == nil {
		text, err = regexcost.LimitGroups(before+text+after+")", groupsMax)
	}
	p := &pattern{stepsMax: c.bounds.patternSteps}
	if err == nil {
		p.cost = instructions(tree) * (1 + min(tree.MaxCap(), groupsMax)/8)
		c.spend(c.span, p.cost)
		// regexcost.Compile says why there is an empty group. groups and matches hide it.
		p.Regexp, err = regexp.Compile("()" + text)
	}
	if p.Regexp == nil {
		c.args[1].reject("This is no regular expression: %v.", err)
	}
	return p
}

// searches returns how many searches of the text are within the limit. It fails below needed.
func (p *pattern) searches(r *row, text []byte, needed int) int {
	n := p.stepsMax / p.cost / (len(text) + 1)
	if n < needed {
		r.fail("The regular expression takes too much work on a text of %d bytes. Simplify it, or shorten the text with left.", len(text))
	}
	return n
}

// find returns the first match, or all. Each search may read to the end of the text.
func (p *pattern) find(r *row, text []byte, all bool) [][]int {
	n := p.searches(r, text, 1)
	if !all {
		return p.matches(text, min(n, 1))
	}
	found := p.matches(text, n)
	p.searches(r, text, len(found)+1)
	if slices.ContainsFunc(found, func(match []int) bool { return match[0] == match[1] }) {
		r.fail("The regular expression matches an empty text. To find all matches, write + instead of *.")
	}
	return found
}

// groups returns the number of the user's groups.
func (p *pattern) groups() int { return p.NumSubexp() - 1 }

// matches returns up to n matches, each with the positions of the user's groups.
func (p *pattern) matches(text []byte, n int) [][]int {
	found := p.FindAllSubmatchIndex(text, n)
	for i := range found {
		found[i] = slices.Delete(found[i], 2, 4)
	}
	return found
}

// submatch returns no bytes for a group that has no part in the match.
func submatch(text []byte, match []int, group int) []byte {
	return text[max(match[2*group], 0):max(match[2*group+1], 0)]
}

func (c *call) regexp() *expr {
	switch none := textValue(""); c.name {
	case "regexp_matches", "regexp_full_match", "~":
		before, after := `\A(?:`, `)\z`
		if c.name == "regexp_matches" {
			before, after = "", ""
		}
		p := c.optional(2, textType, none).takes(textType, textType, textType).pattern(before, after)
		return c.strict(boolType, func(r *row, a []value) value {
			return boolValue(p.searches(r, a[0].bytes, 1) > 0 && p.Match(a[0].bytes))
		})
	case "regexp_extract":
		p := c.optional(2, intType, exactValue(0)).optional(3, textType, none).takes(textType, textType, intType, textType).pattern("", "")
		group := int(c.fixed(2).int())
		c.require(0 <= group && group <= p.groups())
		return c.strict(textType, func(r *row, a []value) value {
			if found := p.find(r, a[0].bytes, false); found != nil {
				return bytesValue(submatch(a[0].bytes, found[0], group))
			}
			return none
		})
	case "regexp_replace":
		return c.optional(3, textType, none).takes(textType, textType, textType, textType).regexpReplace()
	}
	return nil
}

func (c *call) regexpReplace() *expr {
	p, all := c.pattern("", ""), bytes.ContainsRune(c.fixed(3).bytes, 'g')
	c.require(len(c.fixed(2).bytes) <= patternBytesMax)
	// Each piece after the first begins with the number of a group.
	pieces := bytes.Split(c.fixed(2).bytes, []byte(`\`))
	for _, piece := range pieces[1:] {
		c.require(len(piece) > 0 && int(piece[0]-'0') <= p.groups())
	}
	return c.strict(textType, func(r *row, a []value) value {
		var out []byte
		text, end := a[0].bytes, 0
		for _, match := range p.find(r, text, all) {
			if !r.fits(len(out) + len(a[2].bytes) + len(pieces)*(match[1]-match[0])) {
				return value{}
			}
			out, end = append(append(out, text[end:match[0]]...), pieces[0]...), match[1]
			for _, piece := range pieces[1:] {
				out = append(append(out, submatch(text, match, int(piece[0]-'0'))...), piece[1:]...)
			}
		}
		return bytesValue(append(out, text[end:]...))
	})
}
