package serde

import (
	"bytes"
	"errors"
	"math"
	"math/big"
	"strconv"
	"unsafe"
)

// Number is a JSON number as written.
type Number struct {
	negative bool
	// mantissa is the number without point and exponent, when exact.
	mantissa uint64
	exact    bool // the mantissa has at most 19 digits
	scale    int  // digits after the point
	exponent int  // clamped to exponentMax
	// Text is the number in the payload.
	Text []byte
}

const exponentMax = 100_000

// Number reads the number at the cursor into d, which must be zero.
func (r *Reader) Number(d *Number) bool {
	d.exact = true
	start := r.At
	if r.At < len(r.Data) && r.Data[r.At] == '-' {
		d.negative = true
		r.At++
	}
	whole := r.run(d)
	if whole == 0 || whole > 1 && r.Data[r.At-whole] == '0' {
		return r.NotJSON()
	}
	if r.At < len(r.Data) && r.Data[r.At] == '.' {
		r.At++
		if d.scale = r.run(d); d.scale == 0 {
			return r.NotJSON()
		}
	}
	if r.At < len(r.Data) && (r.Data[r.At] == 'e' || r.Data[r.At] == 'E') {
		if !r.exponent(d) {
			return r.NotJSON()
		}
	}
	d.Text = r.Data[start:r.At]
	return true
}

// run reads digits into the mantissa and returns their number.
func (r *Reader) run(d *Number) int {
	rest, mantissa, n := r.Data[r.At:], d.mantissa, 0
	for ; n < len(rest) && rest[n]-'0' <= 9; n++ {
		c := uint64(rest[n] - '0')
		// The first comparison spares short numbers the division.
		if mantissa >= math.MaxUint64/10 && mantissa > (math.MaxUint64-c)/10 {
			d.exact = false
		}
		mantissa = mantissa*10 + c
	}
	d.mantissa = mantissa
	r.At += n
	return n
}

func (r *Reader) exponent(d *Number) bool {
	r.At++
	sign := 1
	if r.At < len(r.Data) && (r.Data[r.At] == '+' || r.Data[r.At] == '-') {
		if r.Data[r.At] == '-' {
			sign = -1
		}
		r.At++
	}
	start := r.At
	for r.At < len(r.Data) && r.Data[r.At]-'0' <= 9 {
		d.exponent = min(d.exponent*10+int(r.Data[r.At]-'0'), exponentMax)
		r.At++
	}
	d.exponent *= sign
	return r.At > start
}

// textShortMax bounds the text of a number that is worked out exactly.
const textShortMax = 200

// powers of ten that a double holds exactly.
var powers = [...]float64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22}

// Float returns the nearest double, or an error if the number is out of range.
func (d *Number) Float() (float64, error) {
	// Both factors are exact, so that the one rounding is the right one.
	if e := d.exponent - d.scale; d.exact && d.mantissa < 1<<53 && e >= -22 && e <= 22 {
		v := float64(d.mantissa)
		if e < 0 {
			v /= powers[-e]
		} else {
			v *= powers[e]
		}
		if d.negative {
			v = -v
		}
		return v, nil
	}
	// The text stays in place while ParseFloat looks at it.
	return strconv.ParseFloat(unsafe.String(unsafe.SliceData(d.Text), len(d.Text)), 64)
}

// Integer returns the number when it is one and fits a long; 1.0 and 1e3 are
// integers. Otherwise it returns the problem, as the end of a sentence.
func (d *Number) Integer() (int64, string) {
	m := d.mantissa
	if !d.exact || d.scale != 0 || d.exponent != 0 {
		var problem string
		if m, problem = d.whole(); problem != "" {
			return 0, problem
		}
	}
	switch {
	case d.negative && m <= 1<<63:
		return -int64(m), ""
	case !d.negative && m < 1<<63:
		return int64(m), ""
	}
	return 0, "is outside long"
}

// whole moves the point of the digits as written.
func (d *Number) whole() (uint64, string) {
	digits := make([]byte, 0, len(d.Text))
	for _, c := range d.Text {
		if c == 'e' || c == 'E' {
			break
		}
		if c-'0' <= 9 {
			digits = append(digits, c)
		}
	}
	point := len(digits) - d.scale + d.exponent
	for len(digits) > 0 && digits[0] == '0' {
		digits = digits[1:]
		point--
	}
	for len(digits) > 0 && digits[len(digits)-1] == '0' {
		digits = digits[:len(digits)-1]
	}
	switch {
	case len(digits) == 0:
		return 0, ""
	case len(digits) > point:
		return 0, "is not an integer"
	case point > 19:
		return 0, "is outside long"
	}
	for len(digits) < point {
		digits = append(digits, '0')
	}
	m, err := strconv.ParseUint(string(digits), 10, 64)
	if errors.Is(err, strconv.ErrRange) {
		return 0, "is outside long"
	}
	return m, ""
}

// Scaled returns the whole number that is nearest to the number times 10^scale, and whether they
// are equal. For a huge number it returns one that is still larger than any decimal.
func (d *Number) Scaled(scale int) (n *big.Int, exact bool) {
	const huge = 1e100
	r := new(big.Rat)
	if exact = d.exponent <= textShortMax && d.exponent >= -textShortMax && len(d.Text) <= textShortMax; exact {
		r.SetString(string(d.Text))
	} else {
		v, _ := d.Float() // exact arithmetic would take too long
		r.SetFloat64(min(max(v, -huge), huge))
	}
	n = new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil)
	n, rest := n.QuoRem(n.Mul(n, r.Num()), r.Denom(), new(big.Int))
	// A half is rounded away from zero.
	if rest.Lsh(rest, 1).CmpAbs(r.Denom()) >= 0 {
		n.Add(n, big.NewInt(int64(r.Sign())))
	}
	return n, exact && rest.Sign() == 0
}

// Plain reports whether the number is written without a point and an exponent.
func (d *Number) Plain() bool { return d.scale == 0 && d.exponent == 0 }

// ExactLong is Integer without the reason.
func (d *Number) ExactLong() (int64, bool) {
	if d.scale > 0 && d.exponent == 0 && d.Text[len(d.Text)-1]-'1' <= 8 {
		return 0, false // a fraction that ends in 1 to 9; integer would allocate to find that
	}
	v, problem := d.Integer()
	return v, problem == ""
}

// WholeDoubleMax is the number up to which a double holds every whole number.
const WholeDoubleMax = 1 << 53

// ExactDouble returns the number as a double, if printing that double gives the same digits.
// So 0.1 fits, as does every number that a program has printed from a double. The id
// 9007199254740993 and an amount with 20 digits do not.
func (d *Number) ExactDouble() (float64, bool) {
	const digitsKept, normalMin = 1e15, 0x1p-1022 // a double keeps any 15 digits, unless it is subnormal
	if d.Plain() && (!d.exact || d.mantissa > WholeDoubleMax) || len(d.Text) > textShortMax {
		return 0, false
	}
	v, err := d.Float()
	if err != nil {
		return 0, false
	}
	if d.Plain() || d.exact && d.mantissa < digitsKept && (d.mantissa == 0 || math.Abs(v) >= normalMin) {
		return v, true
	}
	// Some programs print the fewest digits that identify a double, and others a fixed number of them.
	var written, printed, digits [32]byte
	want := significant(written[:0], d.Text)
	for _, precision := range []int{-1, len(want) - 1} {
		if bytes.Equal(want, significant(digits[:0], strconv.AppendFloat(printed[:0], v, 'e', precision, 64))) {
			return v, true
		}
	}
	return 0, false
}

// significant appends the digits of a number, without its exponent and the zeros at both ends.
func significant(dst, number []byte) []byte {
	for _, c := range number {
		if c == 'e' || c == 'E' {
			break
		}
		if c-'0' <= 9 {
			dst = append(dst, c)
		}
	}
	return bytes.Trim(dst, "0")
}

var nonFinite = map[string]float64{"NaN": math.NaN(), "Infinity": math.Inf(1), "-Infinity": math.Inf(-1)}

// NonFinite reads a number that JSON lacks from the string that Java writes for it.
func NonFinite(text []byte) (v float64, ok bool) {
	v, ok = nonFinite[string(text)]
	return v, ok
}
