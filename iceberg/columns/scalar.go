package columns

import (
	"encoding/base64"
	"math"
	"math/big"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"

	"tidewater/schema/serde"
)

func (p *jsonWalk) number(n *node, rep int16) bool {
	at := p.At
	var d serde.Number
	if !p.Number(&d) {
		return false
	}
	if n.kind == Double {
		v, err := d.Float()
		if err != nil {
			p.At = at
			return p.Fail("%s is outside double", p.found())
		}
		n.leaf.addDouble(rep, v)
		return true
	}
	v, problem := d.Integer()
	if problem != "" {
		p.At = at
		return p.Fail("%s %s", p.found(), problem)
	}
	if v < math.MinInt64+n.leaf.room {
		p.At = at
		return p.Fail("%s is too small for the table's partition spec", p.found())
	}
	n.leaf.addLong(rep, v)
	return true
}

// decimal adds a decimal of Kafka Connect: a number, or its unscaled digits in base64.
func (p *jsonWalk) decimal(n *node, rep int16, encoded bool) bool {
	at, t := p.At, n.leaf.Type.(ice.DecimalType)
	var v decimal128.Num
	ok := false
	if encoded {
		if p.scratch, ok = p.AppendText(p.scratch[:0]); !ok {
			return false
		}
		digits, err := base64.StdEncoding.AppendDecode(nil, p.scratch)
		v, ok = ParseDecimal(digits)
		ok = ok && err == nil && len(digits) > 0
	} else {
		var d serde.Number
		if !p.Number(&d) {
			return false
		}
		var unscaled *big.Int
		if unscaled, ok = d.Scaled(t.Scale()); ok {
			v = decimal128.FromBigInt(unscaled)
		}
	}
	if !ok || !v.FitsInPrecision(int32(t.Precision())) {
		p.At = at
		return p.Fail("%s is outside %s", p.found(), t)
	}
	n.leaf.addDecimal(rep, v)
	return true
}
