package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// encoder prints one value for programs to read.
type encoder interface{ Encode(v any) error }

// newEncoder returns the encoder of a --format, or nil for a table.
func newEncoder(w io.Writer, format string) encoder {
	switch format {
	case "json":
		return json.NewEncoder(w)
	case "yaml":
		return yamlEncoder{w}
	}
	return nil
}

// yamlEncoder prints each value as a YAML document. It converts the value's JSON, so that both
// formats have the same keys and values.
type yamlEncoder struct{ w io.Writer }

func (e yamlEncoder) Encode(v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber() // a float would round large offsets
	node, err := yamlNode(d)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(e.w, "---\n"); err != nil {
		return err
	}
	out := yaml.NewEncoder(e.w)
	out.SetIndent(2)
	if err := out.Encode(node); err != nil {
		return err
	}
	return out.Close()
}

// yamlNode converts the next JSON value, and keeps the order of its keys.
func yamlNode(d *json.Decoder) (*yaml.Node, error) {
	token, err := d.Token()
	if err != nil {
		return nil, err
	}
	node := &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}
	switch token := token.(type) {
	case nil:
		node.Value = "null"
	case string:
		if node.Tag = "!!str"; !isPlainWord(token) {
			node.Style = yaml.DoubleQuotedStyle
		}
	case json.Delim:
		if node = (&yaml.Node{Kind: yaml.SequenceNode}); token == '{' {
			node.Kind = yaml.MappingNode
		}
		for d.More() {
			child, err := yamlNode(d)
			if err != nil {
				return nil, err
			}
			node.Content = append(node.Content, child)
		}
		_, err = d.Token() // the closing bracket
	}
	return node, err
}

// isPlainWord reports whether readers of every YAML version take text for a string without quotes.
func isPlainWord(text string) bool {
	text = strings.ToLower(text)
	return text != "" && text[0] >= 'a' && text[0] <= 'z' && strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789_.-") == "" &&
		!slices.Contains([]string{"y", "n", "yes", "no", "on", "off", "true", "false", "null"}, text)
}
