package serde

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"

	"github.com/google/uuid"
)

// Placeholder is what Debezium sends in place of a large value that an update has left alone.
const Placeholder = "__debezium_unavailable_value"

// The other forms of Placeholder. Callers must not change them.
var (
	// PlaceholderUUID is the one item of an array of UUIDs.
	PlaceholderUUID = func() (id uuid.UUID) {
		id = md5.Sum([]byte(Placeholder))
		id[6], id[8] = id[6]&0x0f|0x30, id[8]&0x3f|0x80 // version 3
		return id
	}()
	// PlaceholderTexts are the strings for a text, for bytes in JSON, for a UUID and for an hstore.
	PlaceholderTexts = []string{Placeholder, base64.StdEncoding.EncodeToString([]byte(Placeholder)), PlaceholderUUID.String(),
		fmt.Sprintf("{%q:%[1]q}", Placeholder)}
)
