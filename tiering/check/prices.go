package check

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"tidewater/internal/objstore/storemeter"
)

// Prices are what a store charges.
type Prices struct {
	// Currency is only shown.
	Currency string `yaml:"currency"`
	// PerGiBMonth is for 2^30 bytes, which most providers call a GB.
	PerGiBMonth float64 `yaml:"per-gib-month"`
	// Per1000ObjectsMonth is a fee by the number of objects, as for S3 Intelligent-Tiering.
	Per1000ObjectsMonth float64 `yaml:"per-1000-objects-month"`
	// ObjectBytesMin is the size for which a smaller object is billed.
	ObjectBytesMin int64 `yaml:"object-bytes-min"`
	// RequestPrices are for the requests that brokers count.
	storemeter.RequestPrices `yaml:",inline"`
}

// pricesHelp is the remedy for every error in a file of prices.
const pricesHelp = "write a line such as 'per-gib-month: 0.023'; optional keys are currency, per-1000-objects-month, object-bytes-min, " +
	"per-1000-puts, per-1000-gets, per-1000-lists, per-1000-deletes and per-gib-read"

// ReadPrices reads prices in YAML.
func ReadPrices(r io.Reader) (Prices, error) {
	p := Prices{PerGiBMonth: -1}
	d := yaml.NewDecoder(r)
	d.KnownFields(true)
	if err := d.Decode(&p); err != nil && !errors.Is(err, io.EOF) {
		return Prices{}, fmt.Errorf("%w; %s", err, pricesHelp)
	}
	invalid := func(price float64) bool { return !(price >= 0) || math.IsInf(price, 1) } // also NaN
	all := []float64{p.PerGiBMonth, p.Per1000ObjectsMonth, p.Per1000Puts, p.Per1000Gets, p.Per1000Lists, p.Per1000Deletes, p.PerGiBRead}
	if slices.ContainsFunc(all, invalid) || p.ObjectBytesMin < 0 {
		return Prices{}, fmt.Errorf("per-gib-month is missing, or a value is not a number from 0 on; %s", pricesHelp)
	}
	if !utf8.ValidString(p.Currency) { // it becomes a label of metrics
		return Prices{}, fmt.Errorf("currency is not text; %s", pricesHelp)
	}
	return p, nil
}

// Monthly returns what the objects of a row cost per month.
func (p *Prices) Monthly(r Row) float64 {
	return float64(r.BilledBytes)/(1<<30)*p.PerGiBMonth + float64(r.Objects)/1000*p.Per1000ObjectsMonth
}
