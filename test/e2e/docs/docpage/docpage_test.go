package docpage

import (
	"reflect"
	"strings"
	"testing"
)

// In the sample, a tilde stands for a backtick.
const sample = `Use ~tidewater topic
list --all~ or ~other tidewater x~.

1. Step:

   ~~~console
   $ echo a | bin/tidewater produce t \
       -p 1 > out
   1 record acked
   $ cloud login
   ~~~

~~~sh
# a comment
cat <<'END'
text
END
sudo -u tidewater tidewater check 'a;b'
~~~

<!-- Run by ~make other~, in a
chroot. -->
`

func TestPageIsSplitIntoCommandsOutputAndMarks(t *testing.T) {
	page, err := Parse("p.md", strings.ReplaceAll(sample, "~", "`"))
	if err != nil {
		t.Fatal(err)
	}
	want := []Command{
		{Line: 7, Text: "echo a | bin/tidewater produce t \\\n    -p 1 > out", Output: []string{"1 record acked"}},
		{Line: 10, Text: "cloud login"},
		{Line: 15, Text: "cat <<'END'\ntext\nEND", Mark: Mark{Target: "other"}},
		{Line: 18, Text: "sudo -u tidewater tidewater check 'a;b'", Mark: Mark{Target: "other"}},
	}
	if got := append(page.Blocks[0].Commands, page.Blocks[1].Commands...); !reflect.DeepEqual(got, want) {
		t.Errorf("commands are\n%+v, want\n%+v", got, want)
	}
	wantCalls := []Call{
		{Line: 7, Arguments: []string{"produce", "t", "-p", "1"}},
		{Line: 18, Arguments: []string{"check", "'a;b'"}},
		{Line: 1, Arguments: []string{"topic", "list", "--all"}, Inline: true},
	}
	if got := page.Calls("tidewater"); !reflect.DeepEqual(got, wantCalls) {
		t.Errorf("calls are\n%+v, want\n%+v", got, wantCalls)
	}
}

func TestOpenBlockIsAnError(t *testing.T) {
	if _, err := Parse("p.md", "text\n```sh\nls\n"); err == nil || !strings.Contains(err.Error(), "p.md:2") {
		t.Errorf("got %v, want an error that names the line", err)
	}
}
