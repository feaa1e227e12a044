// Package jsonfields picks fields from a value for the columns of the console's list of messages.
// It keeps no state.
package jsonfields

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"tidewater/internal/phrase"
)

const (
	// pathsMax limits the columns, and depthMax the names in a path. Each level reads its part of a
	// value once more.
	pathsMax, depthMax = 8, 6
	pathBytesMax       = 200
	cellBytesMax       = 120
)

// ParsePaths reads a list such as "id, address.city".
func ParsePaths(text string) (paths []string, _ error) {
	for path := range strings.SplitSeq(text, ",") {
		if path = strings.TrimSpace(path); path != "" {
			paths = append(paths, path)
		}
		if len(paths) > pathsMax || len(path) > pathBytesMax || strings.Count(path, ".") >= depthMax {
			return nil, fmt.Errorf("name at most %d columns, each with at most %d levels and %d bytes", pathsMax, depthMax, pathBytesMax)
		}
	}
	return paths, nil
}

// Pick returns the start of the JSON text at each path, or "" if the value has no such field.
// Numbers keep all their digits.
func Pick(value string, paths []string) []string {
	cells := make([]string, len(paths))
	if len(paths) > 0 {
		pick(json.NewDecoder(strings.NewReader(value)), "", paths, cells)
	}
	return cells
}

// pick reads one object. It builds no map, whose size a producer would choose.
func pick(d *json.Decoder, prefix string, paths, cells []string) {
	if open, _ := d.Token(); open != json.Delim('{') {
		return
	}
	var field json.RawMessage
	for d.More() {
		token, _ := d.Token() // nil after an error
		name, ok := token.(string)
		if !ok || d.Decode(&field) != nil {
			return
		}
		name = prefix + name
		deeper := false
		for i, path := range paths {
			if path == name {
				cells[i] = phrase.Shorten(string(field[:min(len(field), 2*cellBytesMax)]), cellBytesMax)
			}
			deeper = deeper || strings.HasPrefix(path, name) && strings.HasPrefix(path[len(name):], ".")
		}
		if deeper {
			pick(json.NewDecoder(bytes.NewReader(field)), name+".", paths, cells)
		}
	}
}
