package icebergtest

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// Few names and values, so that the same field gets values of many types. Some names collide with
// our own columns, with second columns, or with each other if case is ignored.
var (
	randomNames  = []string{"a", "b", "c", "A", "a__double", "a.b", "kafka_offset", "kafka_overflow", "", "element", "ü", "_file"}
	randomLeaves = []string{"null", "true", "0", "7", "-3", "2.0", "1.5", "1e3", "0.1", `"x"`, `""`, `"q\"\u00e9"`, "[]", "{}", `"2026-01-02T03:04:05Z"`}
	// Each of these fits a long or a double, or neither, but not both.
	randomRare = []string{"9007199254740993", "1e300", "0.12345678901234567890123", "123456789012345678901234567890", "1e999"}
)

// RandomJSON returns an object whose members have random names and types.
func RandomJSON(r *rand.Rand) string { return randomObject(r, 0) }

func randomObject(r *rand.Rand, depth int) string {
	var members []string
	// Most objects use only the first names.
	for _, i := range r.Perm(3 + r.IntN(2)*r.IntN(len(randomNames)-2))[:r.IntN(4)] {
		members = append(members, fmt.Sprintf("%q:%s", randomNames[i], randomValue(r, depth)))
	}
	return "{" + strings.Join(members, []string{",", " ,\n"}[r.IntN(2)]) + "}"
}

func randomValue(r *rand.Rand, depth int) string {
	switch n := r.IntN(40); {
	case n < 6 && depth < 3:
		return randomObject(r, depth+1)
	case n < 14 && depth < 3:
		// Most arrays have elements of one type.
		elements := []string{randomValue(r, depth+1)}
		for range r.IntN(3) {
			elements = append(elements, []string{elements[0], elements[0], "null", randomValue(r, depth+1)}[r.IntN(4)])
		}
		return "[" + strings.Join(elements, ",") + "]"
	case n == 39:
		return randomRare[r.IntN(len(randomRare))]
	}
	return randomLeaves[r.IntN(len(randomLeaves))]
}
