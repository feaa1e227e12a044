package bill

import "testing"

func TestAccountsOfKeys(t *testing.T) {
	for key, want := range map[string]string{
		"00000001/orders~ID/0/manifest/1":                    "ID",
		"00000001/tail/1-1/7":                                "",
		"warehouse/catalog/a/b/orders.table/01":              "a/b/orders",
		"warehouse/catalog/":                                 "",
		"warehouse/a/data/orders-0123abcd/data/x.parquet":    "a/data/orders",
		"warehouse/a/b/orders__dlq-0123abcd/metadata/x.avro": "a/b/orders__dlq",
		"warehouse/a/b/orders-0123abcd/":                     "a/b/orders",
	} {
		if got := accountOf("default/cluster/" + key); got != want {
			t.Errorf("%s belongs to %q, want %q", key, got, want)
		}
	}
}
