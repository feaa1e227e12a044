package decode

import (
	"encoding/json"
	"strings"
)

// Span is a piece of a value's text with one colour.
type Span struct {
	// Kind is "k" for the key of an object, "s" for a string, "n" for a number, true, false or
	// null, and empty for anything else.
	Kind string
	Text string
}

// Spans splits the value's text for display, on one line or indented. It stops after about bytesMax
// bytes of output, and reports whether the spans have the whole text.
func (v Value) Spans(indent bool, bytesMax int) (spans []Span, whole bool) {
	if !v.IsJSON() {
		return []Span{{Text: Clip(v.Text, bytesMax)}}, len(v.Text) <= bytesMax
	}
	depth, text := 0, strings.TrimSpace(v.Text)
	line := func() string {
		if !indent {
			return ""
		}
		return "\n" + strings.Repeat("  ", min(depth, depthMax))
	}
	for text != "" && bytesMax > 0 {
		n := tokenBytes(text)
		s := Span{Text: text[:n]}
		text = strings.TrimLeft(text[n:], " \t\r\n")
		switch s.Text {
		case "{", "[":
			if text[0] == '}' || text[0] == ']' {
				s.Text, text = s.Text+text[:1], strings.TrimLeft(text[1:], " \t\r\n")
				break
			}
			depth++
			s.Text += line()
		case "}", "]":
			depth--
			s.Text = line() + s.Text
		case ",":
			s.Text += line()
		case ":":
			if indent {
				s.Text += " "
			}
		default:
			s.Kind = kindOf(s.Text, text)
		}
		if len(s.Text) > bytesMax {
			return append(spans, Span{s.Kind, Clip(s.Text, bytesMax)}), false
		}
		bytesMax -= len(s.Text)
		spans = append(spans, s)
	}
	return spans, text == ""
}

func kindOf(token, following string) string {
	switch {
	case token[0] != '"':
		return "n"
	case strings.HasPrefix(following, ":"):
		return "k"
	}
	return "s"
}

// tokenBytes returns the length of the first token of what is left of valid JSON.
func tokenBytes(text string) int {
	if text[0] == '"' {
		i := 1
		for ; text[i] != '"'; i++ {
			if text[i] == '\\' {
				i++
			}
		}
		return i + 1
	}
	if n := strings.IndexAny(text, "{}[],: \t\r\n"); n >= 0 {
		return max(n, 1)
	}
	return len(text)
}

// Contains reports whether the value has a text, which is in lower case. The strings of JSON count
// as they are written and as they are meant: "Z\u00fcrich" contains "zürich".
func (v Value) Contains(text string) bool {
	has := func(s string) bool { return strings.Contains(strings.ToLower(s), text) }
	if has(v.Text) {
		return true
	}
	if !v.IsJSON() || !strings.Contains(v.Text, `\`) {
		return false
	}
	var meant strings.Builder
	for rest := v.Text; rest != ""; {
		token := rest[:tokenBytes(rest)]
		rest = rest[len(token):]
		var s string
		if token[0] == '"' && strings.Contains(token, `\`) && json.Unmarshal([]byte(token), &s) == nil {
			token = `"` + s + `"`
		}
		meant.WriteString(token)
	}
	return has(meant.String())
}
