// Package kafkawire weighs a Kafka message from an untrusted peer before kmsg decodes it. kmsg
// allocates a whole array before it reads the first element, and trusts the count of a section of
// tags: a message of ten bytes could make it loop 2^32 times.
//
// The walk allocates nothing, and takes no more steps than the message has bytes.
package kafkawire

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kbin"
)

// DescribedWeight is for how many things a described group counts. Its answer takes about 1.4 kB,
// even if it does not exist.
const DescribedWeight = 4

// TagsMax limits the unknown tags of a message. Peers send a few. A tag of three bytes takes a
// hundred times as much memory when it is decoded, like tagWeight names.
const TagsMax, tagWeight = 1000, 8

// Layout has the fields of a message, in all its versions.
type Layout []field

type field struct {
	from, to int16  // versions, both inclusive
	kind     byte   // see Parse
	fields   Layout // of an array's elements, of a tag
	tag      uint32
}

// Parse reads a layout from a constant text. A letter is a field, a bracket a kind of nesting:
//
//	b h i q u   1, 2, 4, 8, 16 bytes
//	p           the number of a partition, 4 bytes
//	s y         string, bytes; either may be null
//	g           the name of a group or transaction to describe, a string
//	v           a string that may exceed 32,767 bytes in flexible versions; the caller limits it
//	t           the tags that end a struct which is never null
//	[ … ]       array of plain values
//	{ … }       array of structs, each with tags at its end in flexible versions
//	( … )       a struct that may be null, with tags at its end in flexible versions
//	< n … >     tag n of the enclosing struct; needed if it contains an array or tags
//
// A prefix limits a field to some versions: "3+:" is from 3 on, "0-2:" is 0 to 2. In flexible
// versions a message ends with tags.
func Parse(text string) Layout {
	l, _ := parse(strings.Fields(text))
	return l
}

// Weigh counts what the body of a message names: partitions, topics, groups, and all other structs
// and strings in arrays. rest has the bytes after the message. ok is false if the message is
// malformed, or names more than namedMax things.
func (l Layout) Weigh(version int16, flexible bool, body []byte, namedMax int) (named int, rest []byte, ok bool) {
	w := walk{Reader: kbin.Reader{Src: body}, version: version, flexible: flexible, namedMax: namedMax}
	w.fields(l)
	w.tags(l)
	return w.named + w.unknownTags*tagWeight, w.Src, w.Ok()
}

type walk struct {
	kbin.Reader
	version         int16
	flexible        bool
	named, namedMax int
	unknownTags     int
}

// require ends the walk unless ok is true.
func (w *walk) require(ok bool) {
	if !ok {
		w.Span(-1)
	}
}

// length reads the length of a string, of bytes or of an array. Null is 0.
func (w *walk) length(ofString bool) (n int) {
	switch {
	case w.flexible:
		n = int(w.Uvarint()) - 1
	case ofString:
		n = int(w.Int16())
	default:
		n = int(w.Int32())
	}
	// A string must fit into Kafka's older encodings, which the records of the coordinators use.
	w.require(n >= -1 && n <= len(w.Src) && (!ofString || n <= math.MaxInt16))
	return max(n, 0)
}

func (w *walk) fields(l Layout) {
	for i := range l {
		if f := &l[i]; w.version >= f.from && w.version <= f.to && w.Ok() {
			w.field(f)
		}
	}
}

func (w *walk) field(f *field) {
	switch f.kind {
	case 'b':
		w.Span(1)
	case 'h':
		w.Span(2)
	case 'i', 'p':
		w.Span(4)
	case 'q':
		w.Span(8)
	case 'u':
		w.Span(16)
	case 's', 'g', 'y':
		w.Span(w.length(f.kind != 'y'))
	case 'v':
		w.Span(w.length(!w.flexible))
	case 't':
		w.tags(nil)
	case '[', '{':
		n := w.length(false)
		if kind := f.fields[0].kind; f.kind == '{' || kind == 's' || kind == 'p' {
			w.named += n
		} else if kind == 'g' {
			w.named += n * DescribedWeight
		}
		for w.require(w.named <= w.namedMax); n > 0 && w.Ok(); n-- {
			w.fields(f.fields)
			if f.kind == '{' {
				w.tags(f.fields)
			}
		}
	case '(':
		// Kafka takes all negative numbers for null, kmsg only -1. The walk must see what kmsg decodes.
		if w.Int8() != -1 {
			w.fields(f.fields)
			w.tags(f.fields)
		}
	}
}

// tags walks the tags at the end of a struct, and the values of those that its layout has.
func (w *walk) tags(of Layout) {
	if !w.flexible {
		return
	}
	for n := w.Uvarint(); n > 0 && w.Ok(); n-- {
		tag := w.Uvarint()
		value := w.Span(int(w.Uvarint()))
		if i := slices.IndexFunc(of, func(f field) bool { return f.kind == '<' && f.tag == tag }); i >= 0 {
			after := w.Src
			w.Src = value
			w.fields(of[i].fields)
			w.Src = after
		} else {
			w.unknownTags++
			w.require(w.unknownTags <= TagsMax)
		}
	}
}

// parse reads words up to the end or a closing bracket.
func parse(words []string) (s Layout, rest []string) {
	for len(words) > 0 {
		word := words[0]
		words = words[1:]
		f := field{to: 1<<15 - 1}
		if versions, kind, ok := strings.Cut(word, ":"); ok {
			f.from, f.to = parseVersions(versions)
			word = kind
		}
		f.kind = word[0]
		switch f.kind {
		case ']', '}', ')', '>':
			return s, words
		case '<':
			f.tag = uint32(mustInt(words[0]))
			f.fields, words = parse(words[1:])
		case '[', '{', '(':
			f.fields, words = parse(words)
		}
		s = append(s, f)
	}
	return s, nil
}

func parseVersions(v string) (from, to int16) {
	if first, ok := strings.CutSuffix(v, "+"); ok {
		return mustInt(first), 1<<15 - 1
	}
	first, last, _ := strings.Cut(v, "-")
	return mustInt(first), mustInt(last)
}

func mustInt(s string) int16 {
	n, err := strconv.ParseInt(s, 10, 16)
	if err != nil {
		panic(fmt.Sprintf("layout: %q is no number", s))
	}
	return int16(n)
}
