package console

import (
	"io/fs"
	"regexp"
	"slices"
	"testing"
)

// Each attribute in which a template has an address gets the console's path.
func TestEveryAddressInAPageGetsThePath(t *testing.T) {
	attribute := regexp.MustCompile(`\s([\w-]+)="(?:/|\{\{[^"]*(?:URL|url|static|Path|Poll|Continue))`)
	c := New(Config{URL: "https://tools.example/kafka"})
	_ = fs.WalkDir(files, "templates", func(name string, _ fs.DirEntry, _ error) error {
		text, _ := files.ReadFile(name)
		for _, m := range attribute.FindAllSubmatch(text, -1) {
			in := " " + string(m[1])
			if got := string(c.withPath([]byte(in + `="/topics"`))); got != in+`="/kafka/topics"` && !slices.Contains([]string{" title", " class"}, in) {
				t.Errorf("%s: add%s to addressAttribute", name, in)
			}
		}
		return nil
	})
}

func TestPathOfTheConsoleIsChecked(t *testing.T) {
	for path, ok := range map[string]bool{"": true, "/kafka": true, "/tools/kafka-1.eu": true, "/topics": false, "/topics/x": false, "/v1": false,
		"/static": false, "/logout": false, "/a b": false, "/a/../b": false, "//a": false, `/a"`: false} {
		if err := CheckPath(path); (err == nil) != ok {
			t.Errorf("%q: %v", path, err)
		}
	}
}
