package shrink

import (
	"reflect"
	"testing"
)

func TestSliceIsCopiedRarelyAndEndsSmall(t *testing.T) {
	list, copies := make([]int, 10_000), 0
	list[0] = 7
	for len(list) > 1 {
		had := cap(list)
		if list = Slice(list[:len(list)-1]); cap(list) != had {
			copies++
		}
	}
	if cap(list) > 16 || list[0] != 7 || copies > 8 {
		t.Errorf("after %d copies, the list is %v with a capacity of %d", copies, list, cap(list))
	}
}

func TestMapIsReplacedAfterItShrinks(t *testing.T) {
	m, deleted := map[int]int{}, 0
	for i := range 100 {
		m[i] = i
	}
	large := reflect.ValueOf(m)
	for i := range 99 {
		DeleteKey(&m, i, &deleted)
	}
	if len(m) != 1 || m[99] != 99 || reflect.ValueOf(m).Pointer() == large.Pointer() {
		t.Errorf("the map is wrong, or still the large one: %v", m)
	}
}
