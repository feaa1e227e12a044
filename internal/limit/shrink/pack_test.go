package shrink

import (
	"fmt"
	"maps"
	"runtime"
	"testing"
)

// Each property is decoded between as many strings of garbage as a span holds.
func TestPackedPropertiesKeepNoSpansOfGarbage(t *testing.T) {
	const count, perSpan, spanBytes = 2000, 128, 8 << 10
	spans := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapInuse / spanBytes)
	}
	before, decoded, garbage := spans(), map[string]string{}, make([]string, count*perSpan)
	for i := range garbage {
		if garbage[i] = fmt.Sprintf("%064d", i); i%perSpan == 0 {
			decoded[fmt.Sprint(i)] = garbage[i]
		}
	}
	packed := Properties(decoded)
	if !maps.Equal(packed, decoded) {
		t.Fatal("the copy has other properties")
	}
	if kept := spans() - before; kept > count/10 {
		t.Errorf("%d properties keep %d spans", count, kept)
	}
	runtime.KeepAlive(packed)
}
