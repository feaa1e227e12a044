package sql

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"tidewater/iceberg/columns"
)

const (
	microsPerDay = secondsPerDay * 1_000_000
	// Functions take the years 1 to 9999. These are their days since 1970, dayEnd exclusive.
	firstDay, dayEnd = -719162, 2932897
	// mondayOrigin is 2000-01-03, from which weeks and buckets count.
	mondayOrigin = 10959 * microsPerDay
)

func (v value) time() time.Time { return time.UnixMicro(v.int()).UTC() }

// inCalendar fails for a date or a timestamp that functions do not take.
func (r *row) inCalendar(t valueType, v value) bool {
	day := v.int()
	if t.isMoment() {
		day = floorDiv(day, microsPerDay)
	}
	if t.hasDate() && (day < firstDay || day >= dayEnd) {
		r.fail("A time is outside the years 1 to 9999. Note that to_timestamp takes seconds, and epoch_ms milliseconds.")
	}
	return r.err == nil
}

// dated is strict for a function that takes or returns times.
func (c *call) dated(t valueType, fn function) *expr {
	return c.strict(t, func(r *row, a []value) value {
		for i, arg := range c.args {
			if !r.inCalendar(arg.valueType, a[i]) {
				return value{}
			} else if arg.kind == columns.Timestamp && a[i].int()%1000 < 0 && among(c.name, "+ -") {
				return r.fail("DuckDB can be a day off for a time before 1970 with microseconds. Use date_trunc first.")
			}
		}
		v := fn(r, a)
		r.inCalendar(t, v)
		return v
	})
}

// momentType returns the type of timestamps that argument i converts to.
func (c *call) momentType(i int) valueType {
	if c.arg(i).kind == columns.Timestamp {
		return zonedType
	}
	return localType
}

// interval has the three parts that SQL keeps apart.
type interval struct{ months, days, micros int64 }

var units = map[string]interval{
	"microsecond": {micros: 1}, "millisecond": {micros: 1e3}, "second": {micros: 1e6}, "minute": {micros: 60e6}, "hour": {micros: 3600e6},
	"day": {days: 1}, "week": {days: 7}, "month": {months: 1}, "quarter": {months: 3}, "year": {months: 12}, "decade": {months: 120},
}

func unitName(text string) string { return strings.TrimSuffix(strings.ToLower(text), "s") }

func (c *call) unit(i int) interval {
	u, ok := units[unitName(string(c.fixed(i).bytes))]
	if !ok {
		c.args[i].reject("Write a unit such as 'second', 'minute', 'hour', 'day', 'week', 'month', 'quarter' or 'year'.")
	}
	return u
}

// length counts a month as 30 days, as comparisons do.
func (i interval) length() int64 { return (i.months*30+i.days)*microsPerDay + i.micros }

func (v value) interval() interval {
	i := interval{months: int64(v.months), days: int64(v.days)}
	i.micros = v.int() - i.length()
	return i
}

// plus returns i + n*step. DuckDB does not order intervals by their length if the signs of their
// parts differ, so those fail.
func (i interval) plus(r *row, n int64, step interval) value {
	tooLong := math.Abs(float64(i.length()))+math.Abs(float64(n)*float64(step.length())) > 1e18
	i = interval{i.months + n*step.months, i.days + n*step.days, i.micros + n*step.micros}
	if tooLong || i.months != int64(int16(i.months)) || min(i.months, i.days, i.micros) < 0 && max(i.months, i.days, i.micros) > 0 {
		return r.fail("The interval is too long, or has both positive and negative parts. Compute with epoch instead.")
	}
	v := exactValue(i.length())
	v.months, v.days = int16(i.months), int32(i.days)
	return v
}

var (
	intervalPart = regexp.MustCompile(`^(-?\d{1,15}) *([a-zA-Z]+)(?: +|$)`)
	shortUnits   = map[string]string{"ms": "millisecond", "s": "second", "sec": "second", "m": "minute", "min": "minute", "h": "hour", "d": "day"}
)

func parseInterval(r *row, text string) (v value) {
	for text != "" {
		m := intervalPart.FindStringSubmatch(text)
		if m == nil {
			return value{}
		}
		u, ok := units[cmp.Or(shortUnits[m[2]], unitName(m[2]))]
		if !ok {
			return value{}
		}
		n, _ := strconv.ParseInt(m[1], 10, 64)
		v, text = v.interval().plus(r, n, u), text[len(m[0]):]
	}
	return v
}

func (i interval) String() string {
	var parts []string
	for at, n := range []int64{i.months / 12, i.months % 12, i.days} {
		if part := fmt.Sprint(n, " ", []string{"year", "month", "day"}[at]); n*n == 1 {
			parts = append(parts, part)
		} else if n != 0 {
			parts = append(parts, part+"s")
		}
	}
	if size := max(i.micros, -i.micros); size != 0 || parts == nil {
		clock := fmt.Sprintf("%02d%s", size/3600e6, exactValue(size).time().Format(":04:05.999999"))
		if i.micros < 0 {
			clock = "-" + clock
		}
		parts = append(parts, clock)
	}
	return strings.Join(parts, " ")
}

// monthOf counts months from the year 0, and monthStart is its inverse.
func monthOf(v value) int64 { return int64(v.time().Year())*12 + int64(v.time().Month()) - 1 }

func monthStart(n int64) int64 {
	return time.Date(0, time.Month(n+1), 1, 0, 0, 0, 0, time.UTC).UnixMicro()
}

// after adds or subtracts the interval. A month after January 31 is the last day of February.
func (i interval) after(v value, sign int64, zoned bool) value {
	rest := sign * i.micros
	if zoned && rest < 0 { // going back in a zone, DuckDB subtracts the hours first
		v, rest = exactValue(v.int()+rest), 0
	}
	at := v.int()
	if i.months != 0 {
		month := monthOf(v) + sign*i.months
		for at += monthStart(month) - monthStart(monthOf(v)); at >= monthStart(month+1); {
			at -= microsPerDay
		}
	}
	return exactValue(at + sign*i.days*microsPerDay + rest)
}

// bucket returns the start of the bucket of this width that has a time.
func (i interval) bucket(v value) value {
	if origin := int64(2000 * 12); i.months > 0 {
		return exactValue(monthStart(origin + floorDiv(monthOf(v)-origin, i.months)*i.months))
	}
	return exactValue(mondayOrigin + floorDiv(v.int()-mondayOrigin, i.length())*i.length())
}

func (c *call) timeOperator() *expr {
	if !among(c.name, "+ - *") || len(c.args) != 2 {
		return nil
	}
	x, y, sign := c.args[0], c.args[1], int64(signOf(c.name == "+"))
	switch {
	case c.name == "+" && y.hasDate() && !x.hasDate() || c.name == "*" && x.kind == kindInterval && y.isInteger():
		return c.invoke(c.span, c.name, y, x)
	case c.name == "*" && y.kind == kindInterval:
		c.require(!x.untyped || !bytes.ContainsRune(x.constant.bytes, '.')) // a cast would round it
		return c.takes(longType, intervalType).strict(intervalType, func(r *row, a []value) value { return interval{}.plus(r, a[0].int(), a[1].interval()) })
	case c.name == "*":
	case x.kind == kindInterval && y.kind == kindInterval:
		return c.strict(intervalType, func(r *row, a []value) value { return a[0].interval().plus(r, sign, a[1].interval()) })
	case x.hasDate() && y.kind == kindInterval:
		t := c.momentType(0)
		return c.takes(t, intervalType).dated(t, func(_ *row, a []value) value { return a[1].interval().after(a[0], sign, t == zonedType) })
	case x.kind == columns.Date && y.kind == columns.Int:
		return c.dated(dateType, func(_ *row, a []value) value { return exactValue(a[0].int() + sign*a[1].int()) })
	case sign < 0 && x.kind == columns.Date && y.kind == columns.Date:
		return c.dated(longType, func(_ *row, a []value) value { return exactValue(a[0].int() - a[1].int()) })
	case sign < 0 && x.hasDate() && y.hasDate():
		return c.takes(zonedType, zonedType).dated(intervalType, func(r *row, a []value) value {
			micros := a[0].int() - a[1].int()
			return interval{}.plus(r, 1, interval{0, micros / microsPerDay, micros % microsPerDay})
		})
	}
	return nil
}

func weekday(t time.Time) int { return int(t.Weekday()) }
func isoWeek(t time.Time) int { _, week := t.ISOWeek(); return week }

var dateParts = map[string]func(time.Time) int{
	"year": time.Time.Year, "day": time.Time.Day, "dayofmonth": time.Time.Day, "hour": time.Time.Hour, "minute": time.Time.Minute,
	"second": time.Time.Second, "doy": time.Time.YearDay, "dayofyear": time.Time.YearDay,
	"dow": weekday, "dayofweek": weekday, "weekday": weekday, "week": isoWeek, "weekofyear": isoWeek,
	"isodow":      func(t time.Time) int { return cmp.Or(weekday(t), 7) },
	"isoyear":     func(t time.Time) int { year, _ := t.ISOWeek(); return year },
	"month":       func(t time.Time) int { return int(t.Month()) },
	"quarter":     func(t time.Time) int { return (int(t.Month()) + 2) / 3 },
	"decade":      func(t time.Time) int { return t.Year() / 10 },
	"millisecond": func(t time.Time) int { return t.Second()*1e3 + t.Nanosecond()/1e6 },
}

func (c *call) time() *expr {
	if part := dateParts[c.name]; part != nil {
		return c.takes(c.momentType(0)).dated(longType, func(_ *row, a []value) value { return exactValue(int64(part(a[0].time()))) })
	}
	switch c.name {
	case "now", "current_timestamp":
		return c.takes().constant(c.span, zonedType, exactValue(c.now.UnixMicro()))
	case "today", "current_date":
		return c.cast(c.invoke(c.span, "now", c.args...), dateType)
	case "date":
		return c.cast(c.takes(anyType).args[0], dateType)
	case opInterval:
		return c.invoke(c.span, "*", c.args[0], c.constant(c.span, intervalType, interval{}.plus(&c.row, 1, c.unit(1))))
	case "date_part", "datepart":
		name := unitName(string(c.takes(textType, anyType).fixed(0).bytes))
		c.require(name == "epoch" || dateParts[name] != nil)
		return c.invoke(c.span, name, c.args[1])
	case "date_trunc", "datetrunc":
		t, u := c.momentType(1), c.unit(0)
		return c.takes(textType, t).dated(t, func(_ *row, a []value) value { return u.bucket(a[1]) })
	case "time_bucket":
		from, t := c.arg(1).valueType, c.momentType(1)
		width := c.takes(intervalType, t).fixed(0).interval()
		c.require(from.hasDate() && width.length() > 0 && (width.months == 0 || width == interval{months: width.months}))
		return c.cast(c.dated(t, func(_ *row, a []value) value { return width.bucket(a[1]) }), from)
	case "date_diff", "datediff":
		c.unify(c.takes(textType, anyType, anyType).args[1:], false)
		u := c.takes(textType, zonedType, zonedType).unit(0)
		return c.dated(longType, func(_ *row, a []value) value {
			if u.months > 0 {
				return exactValue(monthOf(a[2])/u.months - monthOf(a[1])/u.months)
			}
			step := min(u.length(), microsPerDay) // a week is any seven days
			return exactValue((floorDiv(a[2].int(), step) - floorDiv(a[1].int(), step)) / max(u.days, 1))
		})
	case "make_date":
		return c.takes(longType, longType, longType).strict(dateType, func(r *row, a []value) value {
			return r.inRange(dateType, dateType.parse(r, textValue(fmt.Sprintf("%04d-%d-%d", a[0].int(), a[1].int(), a[2].int()))))
		})
	case "dayname":
		return c.takes(anyType).optional(1, textType, textValue("%A")).strftime()
	case "monthname":
		return c.takes(anyType).optional(1, textType, textValue("%B")).strftime()
	case "strftime":
		return c.strftime()
	case "strptime", "try_strptime":
		return c.strptime()
	}
	return c.epoch()
}

// epoch binds the conversions between times and numbers.
func (c *call) epoch() *expr {
	switch {
	case c.name == "epoch" && c.arg(0).kind == kindInterval:
		return c.takes(intervalType).strict(doubleType, func(_ *row, a []value) value { // a year has 365.25 days
			return floatValue(float64(a[0].int())/1e6 + float64(a[0].months/12)*5.25*secondsPerDay)
		})
	case c.name == "epoch":
		return c.takes(zonedType).dated(doubleType, func(_ *row, a []value) value { return floatValue(float64(a[0].int()) / 1e6) })
	case c.name == "epoch_ms" && c.arg(0).hasDate():
		return c.takes(zonedType).dated(longType, func(_ *row, a []value) value { return exactValue(a[0].int() / 1000) })
	case c.name == "epoch_ms" || c.name == "make_timestamp_ms":
		return c.takes(longType).dated(localType, func(_ *row, a []value) value { return exactValue(max(-1e15, min(a[0].int(), 1e15)) * 1000) })
	case c.name == "to_timestamp":
		return c.takes(doubleType).dated(zonedType, func(r *row, a []value) value {
			if math.IsNaN(a[0].float) {
				return r.fail("NaN is no time. Test for it with isnan.")
			}
			return exactValue(int64(max(-1e18, min(math.RoundToEven(a[0].float*1e6), 1e18)))) // dated refuses these bounds
		})
	}
	return nil
}

var (
	formatPiece = regexp.MustCompile(`(?s)%-?.?|[^%]+`)
	// layouts has Go's layout for a specifier of strftime, and numberedPieces the others.
	layouts = map[string]string{
		"%Y": "2006", "%y": "06", "%m": "01", "%-m": "1", "%d": "02", "%-d": "2", "%H": "15", "%I": "03", "%-I": "3", "%M": "04", "%S": "05",
		"%p": "PM", "%a": "Mon", "%A": "Monday", "%b": "Jan", "%B": "January", "%j": "002", "%z": "-07", "%%": "%",
		"%F": time.DateOnly, "%x": time.DateOnly, "%T": time.TimeOnly, "%X": time.TimeOnly, "%c": time.DateTime,
	}
	numberedPieces = map[string]struct {
		digits int
		of     func(time.Time) int
	}{
		"%-H": {1, time.Time.Hour}, "%w": {1, weekday}, "%u": {1, dateParts["isodow"]}, "%V": {2, isoWeek}, "%G": {4, dateParts["isoyear"]},
		"%f": {6, func(t time.Time) int { return t.Nanosecond() / 1e3 }}, "%g": {3, func(t time.Time) int { return t.Nanosecond() / 1e6 }},
		"%U": {2, func(t time.Time) int { return (t.YearDay() + 6 - weekday(t)) / 7 }},
		"%W": {2, func(t time.Time) int { return (t.YearDay() + 6 - (weekday(t)+6)%7) / 7 }},
	}
)

// format returns the specifiers of the second argument, and the texts between them.
func (c *call) format() []string {
	c.spend(c.span, len(c.fixed(1).bytes))
	return formatPiece.FindAllString(string(c.fixed(1).bytes), -1)
}

const noFormat = "This subset of SQL does not support %s in this format."

func (c *call) strftime() *expr {
	if c.arg(1).hasDate() {
		c.args[0], c.args[1] = c.args[1], c.args[0]
	}
	pieces := c.takes(c.momentType(0), textType).format()
	for _, piece := range pieces {
		if piece[0] == '%' && layouts[piece] == "" && numberedPieces[piece].of == nil {
			c.args[1].reject(noFormat, piece)
		}
	}
	return c.dated(textType, func(_ *row, a []value) value {
		var text []byte
		for _, piece := range pieces {
			if piece[0] != '%' {
				text = append(text, piece...)
			} else if n, ok := numberedPieces[piece]; ok {
				text = fmt.Appendf(text, "%0*d", n.digits, n.of(a[0].time()))
			} else {
				text = a[0].time().AppendFormat(text, layouts[piece])
			}
		}
		return bytesValue(text)
	})
}

// strptime finds the fields with a regular expression, and lets Go's parser read them.
func (c *call) strptime() *expr {
	const numbers = "%m %-m %d %-d %H %M %S"
	shape, layout := `^\s*`, "2006" // of the default year
	pieces := c.takes(textType, textType).format()
	for i, piece := range pieces {
		switch {
		case piece[0] != '%':
			shape += strings.ReplaceAll(regexp.QuoteMeta(piece), " ", `\s+`)
		case piece == "%Y":
			shape, layout = shape+`(\d{1,4})`, layout+" 2006"
		case among(piece, numbers) && i+1 < len(pieces) && (among(pieces[i+1], "%Y "+numbers) || pieces[i+1][0]-'0' <= 9): // DuckDB gives no digit back
			shape, layout = shape+`(\d\d)`, layout+" "+layouts[piece]
		case among(piece, numbers):
			shape, layout = shape+`(\d\d?)`, layout+" "+strings.TrimPrefix(layouts[piece], "0")
		case among(piece, "%a %A %b %B"):
			shape, layout = shape+`([a-zA-Z]+)`, layout+" "+layouts[piece]
		default:
			c.args[1].reject(noFormat, piece)
		}
	}
	fields, err := regexp.Compile(shape + `\s*$`)
	c.require(err == nil && len(shape) <= patternBytesMax && !strings.Contains(shape, `\s+\s+`) && !strings.HasPrefix(shape, `^\s*\s`))
	return c.dated(localType, func(r *row, a []value) value {
		if text := string(a[0].bytes); len(text) <= patternBytesMax {
			if m := fields.FindStringSubmatch(text); m != nil {
				if at, err := time.Parse(layout, "1900 "+strings.Join(m[1:], " ")); err == nil {
					return exactValue(at.UnixMicro())
				}
			} else if c.name == "try_strptime" && !among(strings.ToLower(strings.Trim(text, " -")), "infinity inf epoch") {
				return value{}
			}
		}
		return r.fail("The text '%.60s' is no time in the format '%s'.", a[0].bytes, a[1].bytes)
	})
}
