package tablefile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/puffin"

	"tidewater/internal/limit/turns"
)

// puffinFile returns a file with so many zeros before its footer, which lists blobs.
func puffinFile(zeros int, blobs string) []byte {
	footer := `{"blobs":[` + blobs + `]}`
	return slices.Concat([]byte(puffinMagic), make([]byte, zeros), []byte(puffinMagic+footer),
		binary.LittleEndian.AppendUint64(nil, uint64(len(footer))), []byte(puffinMagic))
}

func TestPuffinFileReservesItsMemoryWhenItIsOpened(t *testing.T) {
	const want = 4 << 20
	for name, body := range map[string][]byte{
		"a long footer":   puffinFile(0, strings.Repeat(" ", want/4)),
		"digits as blobs": puffinFile(0, strings.Repeat("0,", want/88)+"0"),
		"a large vector": puffinFile(want/2, fmt.Sprintf(`{"type":%q,"fields":[1],"snapshot-id":-1,"sequence-number":-1,"offset":4,`+
			`"length":%d,"properties":{"cardinality":"1","referenced-data-file":"a"}}`, puffin.BlobTypeDeletionVector, want/2)),
	} {
		pool := turns.NewPool(128 << 20)
		rows := NewRows(pool.WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 1})
		if _, err := rows.Open("file", Data, section(body)); pool.Used() < want {
			t.Errorf("a file with %s reserves %d bytes: %v", name, pool.Used(), err)
		}
		_ = rows.Close()
	}
}

func TestErrorDoesNotRepeatALongValue(t *testing.T) {
	rows := NewRows(t.Context(), Plan{BatchRows: 1})
	defer rows.Close()
	_, err := rows.Open("file", Data, section(puffinFile(0, `{"offset":`+strings.Repeat("1", 100_000)+"}")))
	if !errors.Is(err, ErrRefused) || len(err.Error()) > 4<<10 {
		t.Errorf("got %d bytes: %.200v", len(fmt.Sprint(err)), err)
	}
}
