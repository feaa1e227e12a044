package transform

import (
	"strings"
	"testing"

	"tidewater/transform/api"
)

func TestCallIsCountedBeforeItIsDecoded(t *testing.T) {
	var r api.Request
	err := decodeCall([]byte(`{"deployment":{"outputs":[`+strings.Repeat(`"",`, valuesMax+1)+`""]}}`), &r)
	if err == nil || r.Deployment != nil {
		t.Errorf("the call was decoded: %v", err)
	}
}
