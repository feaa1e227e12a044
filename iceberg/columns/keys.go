package columns

// Keys returns a builder for the fields of keys. It adds no rows. Its caller passes a key as the
// value of a record, and the key's fields go to ColumnKeyFields in the last row of b:
//
//	b.Mark(); b.Append…(value)   the row, with null in ColumnKeyFields
//	keys.Append…(key)            replaces that null, if the key fits
//	b.Undo()                     if the table must first get columns for the key
//
// The types that it is bound to must have OfKeys set.
func (b *Builder) Keys() *Builder {
	keys := &Builder{tree: b.tree, sizes: b.sizes, value: &Type{Kind: Struct, Substitutes: b.value.Substitutes},
		values: b.field(ColumnKeyFields), ofKeys: true}
	if n := keys.values; n == nil || n.kind != Struct || !n.optional {
		keys.values = &node{kind: Struct}
	}
	keys.json.leaves, keys.avro.leaves, keys.protobuf.leaves = b.tree.leaves, b.tree.leaves, b.tree.leaves
	return keys
}

// OfKeys reports whether Keys has returned the builder.
func (b *Builder) OfKeys() bool { return b.ofKeys }

// clearKey removes what the columns of keys have got since Mark.
func (b *Builder) clearKey() {
	for _, c := range b.tree.leaves[b.values.lo:b.values.hi] {
		c.rollback()
	}
}
