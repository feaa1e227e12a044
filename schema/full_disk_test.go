package schema

import "testing"

func TestFullDiskAcceptsOnlyDeletions(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.log.Full = true
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/other/versions "+given(one, ""), `500 …`)
	w.ask(`PUT /config/s {"compatibility":"NONE"}`, `500 …`)
	w.ask("DELETE /subjects/s/versions/1", `500 …`)
	w.ask("DELETE /subjects/s", `200 [1]`)
	w.ask("DELETE /subjects/s?permanent=true", `200 [1]`)
}
