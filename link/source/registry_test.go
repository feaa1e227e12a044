package source

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
)

// largeRegistry has 66 subjects with a schema of 4 KiB, all under one id. Each text begins with the
// subject's number modulo texts. The registry refuses a page of more than pageMax versions.
func largeRegistry(t *testing.T, pageMax, texts int) *Registry {
	text := strings.Repeat("x", 4<<10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		offset, _ := strconv.Atoi(req.FormValue("offset"))
		limit, _ := strconv.Atoi(req.FormValue("limit"))
		end := min(offset+limit, 66)
		if end-offset > pageMax {
			w.WriteHeader(http.StatusUnprocessableEntity)
			return
		}
		_, _ = fmt.Fprint(w, "[")
		for n, comma := offset, ""; n < end; n, comma = n+1, "," {
			_, _ = fmt.Fprintf(w, `%s{"subject":"s%d","version":1,"id":1,"schema":"%d%s"}`, comma, n, n%texts, text)
		}
		_, _ = fmt.Fprint(w, "]")
	}))
	t.Cleanup(server.Close)
	return &Registry{keys: registryKeys{URL: server.URL}, client: server.Client(), listBytesMax: 64 * int64(len(text))}
}

func TestLargeSchemaUnderManySubjectsIsListed(t *testing.T) {
	for name, pageMax := range map[string]int{"the source refuses the page": 31, "the link cuts it off": versionsAtOnce} {
		all, err := largeRegistry(t, pageMax, 2).list(t.Context(), true)
		if err != nil || len(all) != 66 {
			t.Errorf("%s: %d versions, %v", name, len(all), err)
		} else if all[VersionName{"s64", 1}].Text[0] != '0' || all[VersionName{"s65", 1}].Text[0] != '1' {
			t.Errorf("%s: a version has the text of another one", name)
		}
	}
}

func TestRegistryThatIsTooLargeFails(t *testing.T) {
	for want, r := range map[string]*Registry{"limit=1 ": largeRegistry(t, 0, 1), "they are too large": largeRegistry(t, 31, 66)} {
		if _, err := r.list(t.Context(), true); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
