package session

import "strings"

// LocalPath returns where a browser goes after its login: path if it leads to a page of this
// server, else the root. Browsers read a backslash as a slash, and skip tabs and line breaks.
func LocalPath(path string) string {
	if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.ContainsFunc(path, func(r rune) bool { return r == '\\' || r <= ' ' }) {
		return "/"
	}
	return path
}
