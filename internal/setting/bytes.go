package setting

import (
	"fmt"
	"strconv"
	"strings"
)

// Bytes is a flag that takes a number of bytes, also as 512MiB.
type Bytes int64

var byteUnits = []string{"KiB", "MiB", "GiB", "TiB"} // each 1024 of the one before

// Set implements pflag.Value.
func (b *Bytes) Set(text string) error {
	number, shift := text, 0
	for i, unit := range byteUnits {
		if n, ok := strings.CutSuffix(text, unit); ok {
			number, shift = strings.TrimSpace(n), 10*(i+1)
		}
	}
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil || n<<shift>>shift != n {
		return fmt.Errorf("%q: want a number of bytes, such as 536870912 or 512MiB", text)
	}
	*b = Bytes(n << shift)
	return nil
}

// String returns the number in the largest unit that leaves a whole number.
func (b *Bytes) String() string {
	n, unit := int64(*b), ""
	for i := 0; i < len(byteUnits) && n != 0 && n%1024 == 0; i++ {
		n, unit = n/1024, byteUnits[i]
	}
	return strconv.FormatInt(n, 10) + unit
}

// Type implements pflag.Value.
func (b *Bytes) Type() string { return "bytes" }
