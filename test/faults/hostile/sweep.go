package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
)

// The sweep sends each input to each entrance, one at a time, and reads in the broker's metrics how
// much it has allocated. So its result does not depend on the speed of the machine.
const (
	// Each input has smallBytes at first. If the costliest input of an entrance allocates more than
	// amplificationFew times that, the entrance gets it again with hugeBytes.
	smallBytes, hugeBytes = 64 << 10, 7 << 20
	amplificationFew      = 16
	// allocatedMax is how much one of these requests may allocate, garbage included.
	allocatedMax = 128 << 20
)

// cost is what the broker has allocated for an input.
type cost struct {
	entrance string
	input    input
	size     int
	bytes    float64
}

func (c cost) String() string {
	return fmt.Sprintf("%s allocates %.0f MiB for %d KiB of %s", c.entrance, c.bytes/(1<<20), c.size>>10, c.input.name)
}

func byBytes(a, b cost) int { return cmp.Compare(a.bytes, b.bytes) }

// sweep returns an error for each entrance at which one request allocates too much. It takes the
// entrances whose names contain only.
func (t *target) sweep(ctx context.Context, only string) error {
	entrances, err := t.entrances(ctx)
	if err != nil {
		return err
	}
	if entrances = slices.DeleteFunc(entrances, func(e entrance) bool { return !strings.Contains(e.name, only) }); len(entrances) == 0 {
		return fmt.Errorf("no entrance has %q in its name: want a part of a name such as 'kafka Fetch' or 'proxy GET /topics'", only)
	}
	m := &meter{address: t.Admin}
	if _, err := m.read(ctx); err != nil {
		return err
	}
	var all []cost
	var faults []error
	for _, e := range entrances {
		worst, err := m.costliest(ctx, e.name, e.inputs, smallBytes)
		if err == nil && worst.bytes > amplificationFew*smallBytes {
			var huge cost
			if huge, err = m.costliest(ctx, e.name, []input{worst.input}, hugeBytes); huge.bytes > worst.bytes {
				worst = huge
			}
		}
		if err != nil {
			return err
		}
		if all = append(all, worst); worst.bytes > allocatedMax {
			faults = append(faults, fmt.Errorf("%s, and the limit is %d MiB: weigh the request before it is decoded", worst, allocatedMax>>20))
		}
	}
	fmt.Printf("sweep: %d entrances, %d requests; at most, %s\n", len(entrances), m.sent, slices.MaxFunc(all, byBytes))
	return errors.Join(faults...)
}

// meter measures the broker's allocations.
type meter struct {
	address string  // of the metrics
	total   float64 // at the last reading
	idle    float64 // the least between two readings: what a reading itself allocates
	sent    int
}

// costliest sends inputs, and returns the highest cost.
func (m *meter) costliest(ctx context.Context, entrance string, inputs []input, size int) (worst cost, _ error) {
	for _, in := range inputs {
		m.sent++
		errSend := in.build(size)(ctx)
		bytes, err := m.read(ctx)
		if err := errors.Join(errSend, err); err != nil {
			return worst, fmt.Errorf("send %s to %s: %w", in.name, entrance, err)
		}
		if bytes >= worst.bytes {
			worst = cost{entrance, in, size, bytes}
		}
	}
	return worst, nil
}

// read returns how many bytes the broker has allocated since the last call.
func (m *meter) read(ctx context.Context) (float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.address+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := prober.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body) // the metric is checked below
	_, value, _ := strings.Cut(string(text), "\ngo_memstats_alloc_bytes_total ")
	before := m.total
	if _, err := fmt.Sscan(value, &m.total); err != nil {
		return 0, fmt.Errorf("read the broker's allocations in its metrics: %w", err)
	}
	m.idle = min(cmp.Or(m.idle, m.total), m.total-before)
	return m.total - before - m.idle, nil
}
