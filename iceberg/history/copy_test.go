package history

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
)

// A file that is larger than the memory for it is copied whole, and only if it has its listed size.
func TestLargeFileIsCopiedInPieces(t *testing.T) {
	cfg := snapshot.Config{FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"}}
	body := bytes.Repeat([]byte("0123456"), copyPieceBytes/6)
	if err := cfg.FS.Store.Put(t.Context(), "from", body); err != nil {
		t.Fatal(err)
	}
	for size, fits := range map[int]bool{len(body): true, len(body) - 1: false, len(body) + 1: false} {
		to := cfg.FS.Location(fmt.Sprint(size))
		err := copyObject(t.Context(), &cfg, "from", to, int64(size))
		if got, _ := cfg.FS.Read(t.Context(), to); (err == nil) != fits || bytes.Equal(got, body) != fits {
			t.Errorf("a listed size of %d: the copy has %d bytes, error %v", size, len(got), err)
		}
	}
}
