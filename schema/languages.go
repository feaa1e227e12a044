package schema

import (
	"tidewater/schema/avro"
	"tidewater/schema/jsonschema"
	"tidewater/schema/language"
	"tidewater/schema/protobuf"
)

// Languages returns the languages of schemas.
func Languages() map[language.Name]language.Parser {
	return map[language.Name]language.Parser{language.Avro: avro.Parse, language.JSON: jsonschema.Parse, language.Protobuf: protobuf.Parse}
}
