package manifestfile

import (
	"bytes"
	"fmt"
	"strings"
	"sync"

	ice "github.com/apache/iceberg-go"
	"github.com/twmb/avro"

	"tidewater/internal/tablefile"
)

// schemasMax limits the schemas of entries that are kept. Tables whose partition fields have the
// same names and types share one.
const schemasMax = 64

// limitLibraryCache limits the library's own cache of the schemas with which it encodes single
// entries. Users choose the partition fields, so its default of thousands could take much memory.
var limitLibraryCache = sync.OnceValue(func() error { return ice.SetSchemaCacheSize(schemasMax) })

// entrySchemas is shared by all tables of the process.
var entrySchemas = schemaCache{byPartition: map[string]string{}}

// schemaCache has the Avro schemas of manifest entries as text.
type schemaCache struct {
	mu          sync.Mutex
	byPartition map[string]string // by the type of the partition values, on which alone a schema depends
}

// of returns the schema of the entries of a table's manifests.
func (c *schemaCache) of(spec ice.PartitionSpec, schema *ice.Schema) (string, error) {
	key := spec.PartitionType(schema).String()
	c.mu.Lock()
	text, found := c.byPartition[key]
	c.mu.Unlock()
	if found {
		return text, nil
	}
	// The library does not export the schema, but writes it into the header of each manifest.
	var header bytes.Buffer
	if _, err := ice.NewManifestWriter(smallVersion, &header, spec, schema, 0); err != nil {
		return "", err
	}
	text, err := tablefile.AvroSchema(header.Bytes())
	if err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.byPartition) >= schemasMax {
		clear(c.byPartition)
	}
	c.byPartition[key] = text
	return text, nil
}

// avroNames returns a spec whose fields have names that Avro takes, made as Iceberg's Java
// library makes them: s.x is s_x2Ex. Readers go by the fields' ids.
func avroNames(spec ice.PartitionSpec) ice.PartitionSpec {
	var fields []ice.PartitionField
	for _, f := range spec.Fields() {
		var name strings.Builder
		for i, r := range f.Name {
			switch {
			case r == '_' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || i > 0 && r >= '0' && r <= '9':
				name.WriteRune(r)
			case r >= '0' && r <= '9':
				fmt.Fprintf(&name, "_%c", r)
			default:
				fmt.Fprintf(&name, "_x%X", r)
			}
		}
		f.Name = name.String()
		fields = append(fields, f)
	}
	return ice.NewPartitionSpecID(spec.ID(), fields...)
}

// parsedSchema is an Avro schema, and the text with Iceberg's field ids that it was parsed from.
type parsedSchema struct {
	*avro.Schema
	text string
}

// listSchema returns the schema of the entries of a manifest list.
var listSchema = sync.OnceValues(func() (parsedSchema, error) {
	var empty bytes.Buffer
	if err := ice.WriteManifestList(smallVersion, &empty, 0, nil, new(int64), 0, nil); err != nil {
		return parsedSchema{}, err
	}
	text, err := tablefile.AvroSchema(empty.Bytes())
	if err != nil {
		return parsedSchema{}, err
	}
	schema, err := avro.Parse(text)
	return parsedSchema{schema, text}, err
})
