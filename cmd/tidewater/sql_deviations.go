package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/iceberg/deviation"
)

// printDeviations says below a result where its table differs from its source.
func printDeviations(c *cobra.Command, t *catalog.Table) {
	if why := t.Config[catalog.ConfigUnwritten]; why != "" {
		fmt.Fprintf(c.ErrOrStderr(), "note: table %s is not being written: %s\n", oneLine(t.Ident.String()), oneLine(why))
	}
	for _, d := range deviation.Of(t.Metadata) {
		fmt.Fprintf(c.ErrOrStderr(), "note: table %s has %s\n", oneLine(t.Ident.String()), d)
	}
}

// namesIn returns all that may be a name in a query, in lower case, and all that may be a
// namespace.
func namesIn(query string) (names map[string]bool, namespaces []string) {
	names, namespaces = map[string]bool{}, []string{topicsNamespace}
	// Comments and texts are matched, too, so that their words do not count.
	for _, match := range regexp.MustCompile(`--.*|'[^']*'|("[^"]+"|[\pL_][\pL\d_]*)(\.?)`).FindAllStringSubmatch(query, -1) {
		name := strings.Trim(match[1], `"`)
		if names[strings.ToLower(name)] = true; match[2] != "" && !slices.Contains(namespaces, name) {
			namespaces = append(namespaces, name)
		}
	}
	return names, namespaces
}

// printNamedDeviations calls printDeviations for each table whose name is in a query. DuckDB does
// not report which tables it has read.
func printNamedDeviations(c *cobra.Command, query string) error {
	if regexp.MustCompile(`(?i)^\s*desc(ribe)?\b[^;]*;?\s*$`).MatchString(query) {
		return nil
	}
	cfg, err := catalogConfig(c)
	if err != nil {
		return err
	}
	cfg.Header[catalog.HeaderExternal] = "true"
	client, err := connectCatalog(c, cfg)
	if err != nil {
		return err
	}
	names, namespaces := namesIn(query)
	for _, namespace := range namespaces {
		tables, err := client.ListTables(c.Context(), strings.Split(namespace, "."))
		if err != nil && !errors.Is(err, catalog.ErrDenied) && !errors.Is(err, catalog.ErrNoNamespace) && !errors.Is(err, catalog.ErrInvalid) {
			return err
		}
		for _, ident := range tables {
			if !names[strings.ToLower(ident.Name)] {
				continue
			}
			// A column may have the name of a table that the user cannot read.
			if t, err := (rest.Following{Client: client}).LoadTable(c.Context(), ident); err == nil {
				printDeviations(c, t)
			} else if !errors.Is(err, catalog.ErrDenied) && !errors.Is(err, catalog.ErrNoTable) {
				return err
			}
		}
	}
	return nil
}
