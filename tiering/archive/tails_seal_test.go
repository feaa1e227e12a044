package archive

import (
	"slices"
	"testing"
)

// Partitions that get a batch with every tail object seal at an even rate, and in time.
func TestManyQuietPartitionsSealEvenly(t *testing.T) {
	const runEvery, objects = 15, 18_000
	for _, c := range []struct{ partitions, objectBytes, wantAge int }{
		{1, 1 << 10, 1000},
		{300, 1 << 10, 1000},
		{1000, 200 << 10, 2000},
		{3000, 200 << 10, 4000},
		{20_000, 200 << 10, 4000},
		{3000, 512 << 10, 2048},
		{3000, 8 << 20, 1000},
	} {
		ages := make([]int, c.partitions)
		oldest, seals, burst := 0, 0, 0
		for range objects / runEvery {
			for i := range ages {
				ages[i] += runEvery
			}
			due := sealsDue(ages, c.objectBytes)
			oldest, seals, burst = max(oldest, ages[0]), seals+due, max(burst, due)
			ages = slices.Concat(ages[due:], make([]int, due))
		}
		even := c.partitions * runEvery / c.wantAge
		if oldest > c.wantAge+runEvery || seals > c.partitions*objects/c.wantAge*21/20+1 || burst > max(even, runEvery/tailsPerSeal)+2 {
			t.Errorf("%+v: a partition needed %d objects; %d seals, up to %d at once", c, oldest, seals, burst)
		}
	}
}
