package columns

import "github.com/valyala/fastjson"

// RowDefaults returns the fields of RowField that have a default other than null, by the JSON
// Schema of a change event. CompileJSON must have accepted the text.
func RowDefaults(text string) map[string]bool {
	root, err := fastjson.Parse(text)
	if err != nil {
		return nil
	}
	c, fields := compiler{root: root, budget: compileStepsMax, targets: map[string]*fastjson.Value{}}, map[string]bool{}
	row := c.withAlternative(root).get("properties").Get(RowField)
	c.withAlternative(row).get("properties").GetObject().Visit(func(name []byte, field *fastjson.Value) {
		for _, part := range c.withAlternative(field) {
			if v := part.Get("default"); v != nil && v.Type() != fastjson.TypeNull {
				fields[string(name)] = true
			}
		}
	})
	return fields
}

// withAlternative returns the parts of a schema, which may be nil, and of its alternative to null.
func (c *compiler) withAlternative(v *fastjson.Value) schemaConjunction {
	if v == nil {
		return nil
	}
	parts, _ := c.gather(nil, v, nil)
	for _, key := range []string{"oneOf", "anyOf"} {
		if one, _ := alternative(parts.get(key)); one != nil {
			parts, _ = c.gather(parts, one, nil)
		}
	}
	return parts
}
