package server

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// The ACLs of a topic apply to its table. Two things say which topic that is, and users can write
// neither:
//
//	the property tidewater.offsets   has the topic's id; only administrators change it over HTTP
//	the pointer                      has the topic's name, and keeps it after the topic is deleted

// reservedPrefix begins the table properties in which the broker keeps its state.
const reservedPrefix = "tidewater."

// topicAfter returns the topic for the pointer that replaces old and names the metadata m.
func (s *Server) topicAfter(old *entry, m table.Metadata) string {
	if old.metadata == nil || old.metadata.TableUUID() != m.TableUUID() {
		return s.cfg.TopicOf(m) // another table
	}
	// The topic that the metadata name may be gone, and then the pointer is all that is left of it.
	// An engine may also have overwritten the metadata file. So only a commit that changes or removes
	// the owner replaces the pointer's topic.
	if old.record.Topic != "" && ownerOf(old.metadata) == ownerOf(m) {
		return old.record.Topic
	}
	return s.cfg.TopicOf(m)
}

// ownerOf returns the id of the topic in the property tidewater.offsets, as text
// (docs/formats/table.md).
func ownerOf(m table.Metadata) string {
	words := strings.SplitN(m.Properties()[catalog.PropertyOffsets], " ", 4)
	if len(words) < 3 {
		return ""
	}
	id, _, _ := strings.Cut(words[2], "@")
	return id
}

// mayOwn returns an error unless the client of a request may change a table's properties from
// before to after.
func mayOwn(r *http.Request, ident catalog.Ident, before, after iceberg.Properties) error {
	for _, pair := range [][2]iceberg.Properties{{before, after}, {after, before}} {
		for key, value := range pair[0] {
			if other, ok := pair[1][key]; ok && other == value || !strings.HasPrefix(key, reservedPrefix) {
				continue
			}
			if may(r, AnyFile, Target{Namespace: ident.Namespace, Table: ident.Name}) != nil {
				return fmt.Errorf("%w: the table property %.100s belongs to the broker: leave it as it is, or log in as a user that may alter the cluster",
					catalog.ErrDenied, key)
			}
			return nil
		}
	}
	return nil
}

// mayChange returns an error unless the client of a request may make after of the table before,
// which is nil for a new one. A new location needs mayPlace, too.
func mayChange(r *http.Request, ident catalog.Ident, before, after table.Metadata) error {
	if before == nil {
		return mayOwn(r, ident, nil, after.Properties())
	}
	// Purges find their tables by the uuid.
	if before.TableUUID() != after.TableUUID() {
		return fmt.Errorf("%w: the uuid of a table cannot be changed: create a new table", catalog.ErrInvalid)
	}
	if ownerOf(before) != "" && before.Location() != after.Location() && may(r, AnyFile, Target{Namespace: ident.Namespace, Table: ident.Name}) != nil {
		return fmt.Errorf("%w: the table of a topic keeps its location: leave it as it is, or log in as a user that may alter the cluster", catalog.ErrDenied)
	}
	return mayOwn(r, ident, before.Properties(), after.Properties())
}
