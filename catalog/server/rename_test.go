package server_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
)

func rename(t *testing.T, s *server.Server, from, to string, want int) {
	t.Helper()
	body := `{"source":{"namespace":["n"],"name":"` + from + `"},"destination":{"namespace":["n"],"name":"` + to + `"}}`
	if status, answer, _ := ask(t, s, "POST", "/v1/tables/rename", body); status != want {
		t.Fatalf("rename %s to %s: %d %s, want %d", from, to, status, answer, want)
	}
}

// Tables are swapped by renaming them, and one rename comes once more than there are
// tables: what was renamed, and moved on or was dropped since, does not come back.
func TestRenameDoesNotBringTablesBack(t *testing.T) {
	named := func(name string) catalog.Ident { return catalog.Ident{Namespace: ident.Namespace, Name: name} }
	drop := func(t *testing.T, s *server.Server) {
		t.Helper()
		if err := s.DropTable(t.Context(), named("live"), false); err != nil {
			t.Fatal(err)
		}
	}
	for what, after := range map[string]func(*testing.T, *server.Server){
		"moved on": func(t *testing.T, s *server.Server) { rename(t, s, "live", "old", 204) },
		"dropped":  drop,
		"replaced": func(t *testing.T, s *server.Server) {
			rename(t, s, "live", "old", 204)
			catalogtest.Create(t, s, named("live"))
			drop(t, s)
		},
	} {
		t.Run(what, func(t *testing.T) {
			s, _ := setup(t, mem())
			catalogtest.Create(t, s, named("next"))
			rename(t, s, "next", "live", 204)
			after(t, s)
			rename(t, s, "next", "live", 404)
			if _, err := s.LoadTable(t.Context(), named("live")); !errors.Is(err, catalog.ErrNoTable) {
				t.Fatalf("got %v", err)
			}
		})
	}
}

// A rename is cut off between the two names, of a table that had both before: the same
// rename completes it.
func TestRenameIsCompleted(t *testing.T) {
	var down atomic.Bool
	s, _ := setup(t, &objstore.Fault{Store: mem(), Rule: func(c objstore.Call) objstore.Effect {
		if down.Load() && c.Op == objstore.OpPutIfAbsent && strings.Contains(c.Key, "/u.table/") {
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		return objstore.Effect{}
	}})
	rename(t, s, "t", "u", 204)
	rename(t, s, "u", "t", 204)
	down.Store(true)
	rename(t, s, "t", "u", 500)
	down.Store(false)
	rename(t, s, "t", "u", 204)
	if _, err := s.LoadTable(t.Context(), catalog.Ident{Namespace: ident.Namespace, Name: "u"}); err != nil {
		t.Fatal(err)
	}
}

// A rename is cut off between the two names, and the old name is given to another table: the
// renamed one has its new name first, and is not lost.
func TestCutOffRenameIsCompletedBeforeItsNameIsReused(t *testing.T) {
	for what, reuse := range map[string]func(*testing.T, *server.Server){
		"created": func(t *testing.T, s *server.Server) { catalogtest.Create(t, s, ident) },
		"renamed": func(t *testing.T, s *server.Server) {
			catalogtest.Create(t, s, catalog.Ident{Namespace: ident.Namespace, Name: "next"})
			rename(t, s, "next", "t", 204)
		},
	} {
		t.Run(what, func(t *testing.T) {
			var down atomic.Bool
			s, made := setup(t, &objstore.Fault{Store: mem(), Rule: func(c objstore.Call) objstore.Effect {
				if down.Load() && c.Op == objstore.OpPutIfAbsent && strings.Contains(c.Key, "/u.table/") {
					return objstore.Effect{Err: objstore.ErrUnavailable}
				}
				return objstore.Effect{}
			}})
			down.Store(true)
			rename(t, s, "t", "u", 500)
			down.Store(false)
			reuse(t, s)
			got, err := s.LoadTable(t.Context(), catalog.Ident{Namespace: ident.Namespace, Name: "u"})
			if err != nil || got.Metadata.TableUUID() != made.Metadata.TableUUID() {
				t.Fatalf("the renamed table: %v", err)
			}
		})
	}
}

// A namespace has five hundred tables, and the store takes 50 ms to answer: an engine
// that lists them does not give up before it has them.
func TestManyTablesAreListedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := false
		store := &objstore.Fault{Store: mem(), Rule: func(objstore.Call) objstore.Effect {
			return objstore.Effect{Delay: func(context.Context) {
				if slow {
					time.Sleep(50 * time.Millisecond)
				}
			}}
		}}
		s, _ := setup(t, store)
		for n := range 499 {
			catalogtest.Create(t, s, catalog.Ident{Namespace: ident.Namespace, Name: fmt.Sprint("t", n)})
		}
		s = open(t, store, func(c *server.Config) { c.Concurrent = parallel.AtMost(tablefs.RequestsMax) })
		slow = true
		began := time.Now()
		found, err := s.ListTables(t.Context(), ident.Namespace)
		if took := time.Since(began); err != nil || len(found) != 500 || took > 10*time.Second {
			t.Fatalf("%d tables after %v, %v", len(found), took, err)
		}
	})
}

// Renames that lose the race for one name stay unfinished. Each reading of the catalog checks them.
func TestUnfinishedRenamesShareOneReadingOfTheirTarget(t *testing.T) {
	const renames, commits = 20, 50
	store := mem()
	s, made := setup(t, store)
	cut := open(t, &objstore.Fault{Store: store, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpPutIfAbsent && strings.Contains(c.Key, "/target.table/") {
			return objstore.Effect{Err: objstore.ErrDenied}
		}
		return objstore.Effect{}
	}}, nil)
	for i := range renames {
		name := fmt.Sprint("a", i)
		catalogtest.Create(t, s, catalog.Ident{Namespace: ident.Namespace, Name: name})
		rename(t, cut, name, "target", 403)
	}
	catalogtest.Create(t, s, catalog.Ident{Namespace: ident.Namespace, Name: "target"})
	for i := range commits {
		expect(t, s, 200, "POST "+tablesOfN+"/target", updates(fmt.Sprintf(`{"action":"set-properties","updates":{"k":"%d"}}`, i)))
	}
	reads := 0
	counted := open(t, &objstore.Fault{Store: store, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpGet {
			reads++
		}
		return objstore.Effect{}
	}}, nil)
	folders, err := counted.OtherFolders(t.Context(), made.Ident)
	if err != nil || len(folders) != renames+1 || reads > commits+6*renames {
		t.Errorf("found %d folders with %d reads: %v", len(folders), reads, err)
	}
}
