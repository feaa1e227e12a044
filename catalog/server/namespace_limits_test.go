package server_test

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/internal/objstore"
)

func TestNamespacesCountAsNames(t *testing.T) {
	store := mem()
	s, restarted := open(t, store, user), open(t, store, user)
	s.LimitNames(512 << 10)
	restarted.LimitNames(512 << 10)
	create := func(one *server.Server, i, status int) string {
		return expect(t, one, status, "POST /v1/namespaces", fmt.Sprintf(`{"namespace":["n%d"]}`, i))
	}
	const fitting = 161 // of 3 KiB each, with one in the rationed part of the limit
	for i := range fitting {
		create(s, i, 200)
	}
	wantIn(t, create(s, fitting, 403), "too many names")
	expect(t, s, 204, "DELETE /v1/namespaces/n0", "")
	create(s, 0, 200)

	// Another server counts them when it lists the catalog, and grants one more ration.
	if _, err := restarted.AllViews(t.Context()); err != nil {
		t.Fatal(err)
	}
	create(restarted, fitting, 200)
	create(restarted, fitting+1, 403)
}

func TestHiddenNamespacesCostAListNoReadsAndNoMemory(t *testing.T) {
	store := &objstore.Fault{Store: mem()}
	s := open(t, store, func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(_ server.Right, on server.Target) bool { return on.Namespace.String() == "shown" }}
	})
	names := []string{"shown"}
	for i := range 1500 { // more than a page of the store's list
		names = append(names, fmt.Sprint("hidden", i))
	}
	for _, name := range names {
		if err := s.EnsureNamespace(t.Context(), catalog.Namespace{name}, nil); err != nil {
			t.Fatal(err)
		}
	}
	store.Before = func(c objstore.Call) {
		if strings.Contains(c.Key, "hidden") {
			t.Errorf("the list reads %s", c.Key)
		}
	}
	s.FillRoom()
	wantIn(t, expect(t, s, 200, "GET /v1/namespaces", ""), `[["shown"]]`)
}
