// Package warehouse finds what Snowflake, Databricks and Athena would not accept in a table. The
// rules follow the vendors' documentation (docs/products); none was run against a product.
//
// The package only reads, and has no goroutines or locks.
package warehouse

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/tablefile"
)

// Level says how bad a finding is.
type Level string

// The levels.
const (
	// Error: the product refuses the table or a column, or returns wrong rows.
	Error Level = "error"
	// Warning: that happens with some ways to connect it, or after a later change of the table.
	Warning Level = "warning"
)

// Finding is one thing that a product would not accept.
type Finding struct {
	Level        Level
	What, Remedy string
}

// Product is a data warehouse.
type Product struct {
	Name string
	// Versions says which Iceberg format versions it reads.
	Versions string
	// schemes are the stores that it reaches, and lacks the types that it has no column for.
	schemes, lacks []string
	rules          func(*checker)
}

// Products returns all that Check knows.
func Products() []Product {
	clouds := []string{"s3", "gs", "abfss"}
	return []Product{
		{Name: "snowflake", Versions: "2 or 3", schemes: clouds, rules: (*checker).snowflake},
		{Name: "databricks", Versions: "2 or 3, and only 3 if rows are deleted or replaced", schemes: clouds, lacks: []string{"uuid", "fixed", "time"},
			rules: (*checker).databricks},
		{Name: "athena", Versions: "2", schemes: clouds[:1], lacks: []string{"fixed"}, rules: (*checker).athena},
	}
}

// substitutes has the topic property that replaces each type.
var substitutes = map[string]string{
	"uuid": "tidewater.iceberg.uuid.type=string", "fixed": "tidewater.iceberg.fixed.type=binary", "time": "tidewater.iceberg.time.type=string",
}

// newTable ends the remedy for what an existing table cannot change.
const newTable = "run 'tidewater table rebuild'"

type checker struct {
	*scan.Table
	location *url.URL
	// These count the delete files of the current snapshot.
	positions, equalities int
	findings              []Finding
}

// Check returns the findings for a table's current state, the errors first. It reads the manifests
// of delete files.
func (p Product) Check(ctx context.Context, t *scan.Table) (_ []Finding, err error) {
	c := &checker{Table: t}
	if c.location, err = url.Parse(t.Metadata.Location()); err != nil {
		return nil, fmt.Errorf("read the location of table %s: %w", t.Ident, err)
	}
	if err := c.countDeletes(ctx); err != nil {
		return nil, fmt.Errorf("read the manifests of table %s: %w", t.Ident, err)
	}
	if !slices.Contains(p.schemes, c.location.Scheme) {
		c.add(Error, "the files are in a store that it cannot reach: "+t.Metadata.Location(),
			"use a bucket at "+strings.Join(p.schemes, ":// or ")+"://; see 'tidewater bucket move --help'")
	}
	c.eachField(func(path string, f ice.NestedField, _ bool) {
		if kind, _, _ := strings.Cut(f.Type.Type(), "["); slices.Contains(p.lacks, kind) {
			c.add(Error, fmt.Sprintf("column %s has the type %s", path, f.Type),
				fmt.Sprintf("set %s on the topic; then drop the column with an engine, or %s", substitutes[kind], newTable))
		}
	})
	p.rules(c)
	slices.SortStableFunc(c.findings, func(a, b Finding) int { return strings.Compare(string(a.Level), string(b.Level)) })
	return c.findings, nil
}

func (c *checker) add(level Level, what, remedy string) {
	c.findings = append(c.findings, Finding{level, what, remedy})
}

func (c *checker) countDeletes(ctx context.Context) error {
	s := c.Metadata.CurrentSnapshot()
	if s == nil {
		return nil
	}
	manifests, err := tablefs.ReadList(c.FS().IOWithin(ctx, tablefile.DecodedMin), s)
	for _, m := range manifests {
		if m.ManifestContent() == ice.ManifestContentData {
			continue
		}
		for e, err := range m.Entries(c.FS().IOWithin(ctx, tablefile.DecodedMin), true) {
			switch {
			case err != nil:
				return err
			case e.DataFile().ContentType() == ice.EntryContentEqDeletes:
				c.equalities++
			case !strings.EqualFold(string(e.DataFile().FileFormat()), string(ice.PuffinFile)):
				c.positions++
			}
		}
	}
	return err
}

// eachField calls fn with every field at any depth. inStruct is true for the fields of a struct.
func (c *checker) eachField(fn func(path string, f ice.NestedField, inStruct bool)) {
	var walk func(prefix string, fields []ice.NestedField, inStruct bool)
	walk = func(prefix string, fields []ice.NestedField, inStruct bool) {
		for _, f := range fields {
			fn(prefix+f.Name, f, inStruct)
			if nested, ok := f.Type.(ice.NestedType); ok {
				_, isStruct := nested.(*ice.StructType)
				walk(prefix+f.Name+".", nested.Fields(), isStruct)
			}
		}
	}
	walk("", c.Metadata.CurrentSchema().Fields(), false)
}

func (c *checker) refuseEqualityDeletes() {
	if c.equalities > 0 {
		c.add(Error, fmt.Sprintf("an engine has written %d equality delete files, so deleted rows would show", c.equalities),
			"rewrite the data files with that engine; the broker writes no such files")
	}
}

func (c *checker) snowflake() {
	c.refuseEqualityDeletes()
	if c.location.Scheme == "s3" && strings.Contains(c.location.Host, ".") {
		c.add(Warning, "an external volume cannot be in a bucket with a dot in its name", "use vended credentials, or move to another bucket")
	}
}

func (c *checker) databricks() {
	const version3 = "set tidewater.iceberg.format.version=3 on the topic"
	c.refuseEqualityDeletes()
	switch {
	case c.positions > 0:
		c.add(Error, fmt.Sprintf("the table has %d position delete files, so deleted rows would show", c.positions),
			version3+", and run 'tidewater table optimize'")
	case c.Metadata.Version() < 3 && c.Metadata.Properties()[snapshot.PropertyUpsert] != "":
		c.add(Error, "the table has one row per key in format version 2, so replaced rows would show", version3)
	case c.Metadata.Version() < 3:
		c.add(Warning, "in format version 2, rows that an engine deletes would show", "before you delete rows, "+version3)
	}
	c.eachField(func(path string, f ice.NestedField, inStruct bool) {
		if inStruct && f.Required {
			c.add(Error, fmt.Sprintf("the nested field %s is required", path), "make it optional with an engine: ALTER COLUMN … DROP NOT NULL")
		}
	})
	spec := c.Metadata.PartitionSpec()
	for _, f := range spec.Fields() {
		if _, identity := f.Transform.(ice.IdentityTransform); !identity {
			c.add(Warning, fmt.Sprintf("a table in Unity Catalog cannot be partitioned by %s; one in Glue can", f.Transform),
				"remove it from tidewater.iceberg.partition.spec before you choose that catalog")
		}
	}
}

func (c *checker) athena() {
	if v := c.Metadata.Version(); v > 2 {
		c.add(Error, fmt.Sprintf("the table has format version %d", v), "remove tidewater.iceberg.format.version from the topic; then "+newTable)
	}
}
