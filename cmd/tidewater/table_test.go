package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidewater/catalog"
)

// refusingCatalog answers the load of each table with its error.
type refusingCatalog struct {
	catalog.Catalog
	errs map[string]error
}

func (c refusingCatalog) LoadTable(_ context.Context, ident catalog.Ident) (*catalog.Table, error) {
	return nil, c.errs[ident.String()]
}

// A name with a dot may be a view or a typo. The error must not only demand an ACL for a topic
// that the user never meant.
func TestMissingTableIsNamedBeforeTheOtherMeaningOfItsName(t *testing.T) {
	for _, second := range []error{catalog.ErrDenied, catalog.ErrNoTable} {
		c := refusingCatalog{errs: map[string]error{"analytics.total": catalog.ErrNoTable, "topics.analytics_total": second}}
		_, err := loadTable(t.Context(), c, "analytics.total")
		if text := err.Error(); !strings.HasPrefix(text, "table analytics.total ") || !strings.Contains(text, "view") {
			t.Errorf("after %q: %v", second, err)
		}
		if errors.Is(err, catalog.ErrDenied) != errors.Is(second, catalog.ErrDenied) {
			t.Errorf("after %q, the error has another kind: %v", second, err)
		}
	}
}

// describe names the fields of structs and the columns of the partition spec, without their ids.
func TestTableIsDescribedByNames(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.withBucket("bucket", ".9")
	bs.start(0)
	bs.whole(0, 1)
	const spec = "(day(kafka_timestamp), bucket(4, kafka_offset), kafka_partition)"
	must(t, "", "topic", "create", "trips", "--table", bs.kafka(0), "-c", "tidewater.iceberg.partition.spec="+spec)
	must(t, `{"to": {"city": "Oslo", "stops": [{"n": 1}]}}`+"\n", "produce", "trips", bs.kafka(0))
	until(t, "the table has its columns", func() error {
		out, bad, err := cli(t, "", "table", "describe", "trips", "--catalog=http://"+bs.keys[0]["catalog-addr"].(string))
		if err != nil || !strings.Contains(out, spec) || !strings.Contains(out, "struct<city: string, stops: list<struct<n: long>>>") {
			return fmt.Errorf("%v: %s%s", err, out, bad)
		}
		return nil
	})
}
