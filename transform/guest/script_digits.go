package guest

// This file keeps the digits of the numbers that a script does not change. JavaScript's numbers are
// doubles, so there are three cases:
//
//	7, 0.5                       JavaScript writes the same digits
//	1500000000000000001          becomes a BigInt, which stays exact wherever it is copied
//	12.50, 33.3333333333333333   becomes a double, and digitTable has the text until the next record

import (
	"math"
	"math/big"
	"strconv"
	"strings"

	"github.com/dop251/goja"
	"github.com/dop251/goja/ftoa"
)

// safeIntegerMax is JavaScript's Number.MAX_SAFE_INTEGER.
const safeIntegerMax = 1<<53 - 1

// digitTable has the texts of the doubles of one record. The child's limit on memory bounds it.
type digitTable struct {
	// watched has the doubles, by their bits, for which the input has another text than JavaScript.
	watched map[uint64]watchedDouble
	// texts has each occurrence of those. Without a holder, an entry stands for all properties of its
	// name, and is ambiguous if they differ.
	texts map[numberPlace]string
}

type watchedDouble struct {
	text    string // of all occurrences, or ambiguous
	rounded bool   // an occurrence has digits that the double lacks
}

type numberPlace struct {
	holder *goja.Object
	name   string
	bits   uint64
}

const ambiguous = "?"

// parseNumber returns the nearest double to a JSON number, and whether it needs a BigInt.
func parseNumber(text string) (f float64, large bool) {
	f, _ = strconv.ParseFloat(text, 64) // infinite if it is out of range
	return f, math.Abs(f) > safeIntegerMax && !strings.ContainsAny(text, ".eE")
}

// significant returns the digits of a number without sign, exponent and outer zeros.
func significant(text string) string {
	mantissa, _, _ := strings.Cut(strings.ToLower(text), "e")
	return strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0")
}

// watch notes a JSON number if JavaScript would write it with other digits.
func (t *digitTable) watch(text string) {
	if !strings.ContainsAny(text, ".eE") && text != "-0" {
		return
	}
	f, _ := parseNumber(text)
	written := ftoa.FToStr(f, ftoa.ModeStandard, 0, make([]byte, 0, 32))
	if string(written) == text {
		return
	}
	if t.watched == nil {
		t.watched, t.texts = map[uint64]watchedDouble{}, map[numberPlace]string{}
	}
	w := t.watched[math.Float64bits(f)]
	w.rounded = w.rounded || significant(text) != significant(string(written))
	t.watched[math.Float64bits(f)] = w
}

// sameName returns the place that stands for the properties of all objects with that name, or for
// the items of all arrays.
func (p numberPlace) sameName() numberPlace {
	if p.holder != nil && p.holder.ClassName() == "Array" {
		p.name = ""
	}
	p.holder = nil
	return p
}

// number returns the value for a JSON number that watch has seen, in a property of a holder.
func (s *script) number(holder *goja.Object, name, text string) goja.Value {
	f, large := parseNumber(text)
	if large {
		n, _ := new(big.Int).SetString(text, 10)
		return s.vm.ToValue(n)
	}
	t, place := &s.digits, numberPlace{holder, name, math.Float64bits(f)}
	if w, ok := t.watched[place.bits]; ok {
		merge := func(earlier string) string {
			if earlier != "" && earlier != text {
				return ambiguous
			}
			return text
		}
		t.watched[place.bits] = watchedDouble{merge(w.text), w.rounded}
		t.texts[place], t.texts[place.sameName()] = text, merge(t.texts[place.sameName()])
	}
	return s.vm.ToValue(f)
}

// digitsOf returns the text for a BigInt, or for a number of the input, in a property of a holder.
// It returns "" for other values, and throws rather than round a number.
func (s *script) digitsOf(holder *goja.Object, name string, v goja.Value) string {
	if goja.IsBigInt(v) {
		return v.String()
	}
	if s.digits.watched == nil || !goja.IsNumber(v) {
		return ""
	}
	f := v.ToFloat()
	place := numberPlace{holder, name, math.Float64bits(f)}
	w := s.digits.watched[place.bits]
	// Under a new name, a whole number is more likely the script's own, such as a count.
	if f == math.Trunc(f) && math.Abs(f) <= safeIntegerMax {
		w.text = ambiguous
	}
	// The number is where it was read, or in a copy of that object, or anywhere else.
	for _, text := range []string{s.digits.texts[place], s.digits.texts[place.sameName()], w.text} {
		if text != "" && text != ambiguous {
			return text
		}
	}
	if w.rounded {
		s.throw("TypeError", "the digits of %.100q are unclear, because the input has a longer number that rounds to the same; "+
			"leave that number in its object, or write this one with JSON.rawJSON", name)
	}
	return ""
}

// withDigits is a replacer for JSON.stringify.
func (s *script) withDigits(call goja.FunctionCall) goja.Value {
	holder, _ := call.This.(*goja.Object)
	if text := s.digitsOf(holder, call.Argument(0).String(), call.Argument(1)); text != "" {
		return check(s.rawJSON(goja.Undefined(), s.vm.ToValue(text)))
	}
	return call.Argument(1)
}
