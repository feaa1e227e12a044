package jsonschema

import (
	"slices"
	"strconv"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// tuple holds the item schemas of an array: the positional ones, then one for the rest.
type tuple struct {
	places []*compiled.Schema
	rest   additionalSchema
}

// at returns the schema of the item at position i.
func (t tuple) at(i int) *compiled.Schema {
	if i < len(t.places) {
		return t.places[i]
	}
	return t.rest.schema
}

func (c *comparison) itemsOf(s *compiled.Schema) tuple {
	places, all := s.PrefixItems, s.Items2020
	switch items := s.Items.(type) {
	case []*compiled.Schema:
		places = items
	case *compiled.Schema:
		all = items
	}
	if all != nil {
		return tuple{places, additionalSchema{plain(all), "items", "ADDITIONAL_ITEMS"}}
	}
	return tuple{places, c.restOf(s.AdditionalItems, s.UnevaluatedItems, "Items")}
}

func (c *comparison) compareItems(w, r *compiled.Schema) []reason {
	written, read := c.itemsOf(w), c.itemsOf(r)
	size := max(len(written.places), len(read.places))
	if !admits(c.typesOf(w), "array") || !c.spend(1+size) {
		return nil
	}
	var found []reason
	for i := range size {
		if misfit := c.compareInside(written.at(i), read.at(i)); len(misfit) > 0 {
			found = appendReasons(found, underName("items", strconv.Itoa(i), wordItem(written, read, i, misfit)))
		}
	}
	if size == 0 && isBool(written.rest.schema, true) && !isBool(read.rest.schema, false) {
		misfit := c.compareInside(written.rest.schema, read.rest.schema)
		if len(misfit) > 0 {
			misfit = one("SCHEMA_ADDED", "the writer schema allows any items, but the reader schema restricts them")
		}
		return under(read.rest.keyword, misfit)
	}
	return append(found, c.compareRest(written.rest, read.rest)...)
}

// wordItem returns the reasons why the item at position i is incompatible.
func wordItem(written, read tuple, i int, misfit []reason) []reason {
	switch {
	case i < len(written.places) && i < len(read.places):
		return misfit
	case i < len(written.places) && isBool(read.rest.schema, false):
		return one("ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
			"the writer schema allows this item, but the reader schema allows at most %d items", len(read.places))
	case i < len(written.places):
		return append(one("ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
			"the writer schema declares this item, but it does not match the additional items of the reader schema"), misfit...)
	case isBool(written.rest.schema, true):
		return one("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", "the writer schema allows any value for this item, but the reader schema restricts it")
	}
	return append(one("ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
		"the writer schema allows this item as an additional item, with values that the reader schema rejects"), misfit...)
}

func (c *comparison) compareItemSizes(w, r *compiled.Schema) []reason {
	if !admits(c.typesOf(w), "array") {
		return nil
	}
	found := slices.Concat(
		atMost("maxItems", "MAX_ITEMS", w.MaxItems, r.MaxItems),
		atLeast("minItems", "MIN_ITEMS", w.MinItems, r.MinItems),
	)
	if r.UniqueItems && !w.UniqueItems {
		found = append(found,
			under("uniqueItems", one("UNIQUE_ITEMS_ADDED", "the writer schema allows duplicate items, but the reader schema rejects them"))...)
	}
	return found
}

// compareContains compares the contains keywords. minContains defaults to 1.
func (c *comparison) compareContains(w, r *compiled.Schema) []reason {
	if r.Contains == nil || !admits(c.typesOf(w), "array") {
		return nil
	}
	if w.Contains == nil {
		return under("contains", one("SCHEMA_ADDED", "the reader schema restricts the items with contains, but the writer schema does not"))
	}
	least := 1
	written, read := w.MinContains, r.MinContains
	if written == nil {
		written = &least
	}
	if read == nil {
		read = &least
	}
	found := slices.Concat(
		under("contains", c.compareInside(w.Contains, r.Contains)),
		atLeast("minContains", "MIN_CONTAINS", written, read),
		atMost("maxContains", "MAX_CONTAINS", w.MaxContains, r.MaxContains),
	)
	if r.MaxContains != nil {
		found = appendReasons(found, under("contains", c.compareInside(r.Contains, w.Contains)))
	}
	return found
}
