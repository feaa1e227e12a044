package schemas

import (
	"strings"
	"testing"

	"tidewater/transform/guest"
)

func TestInventedSchemasHaveALimitInSum(t *testing.T) {
	var r Registry
	half := strings.Repeat("a", inventedBytesMax/2)
	if _, err := r.invent(guest.Schema{Definition: half}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.invent(guest.Schema{Definition: "b", References: []guest.Reference{{Name: half}}}); err == nil {
		t.Error("the second schema is kept")
	}
}
