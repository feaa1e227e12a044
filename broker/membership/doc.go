// Package membership says how a broker reaches the others of its cluster.
package membership
