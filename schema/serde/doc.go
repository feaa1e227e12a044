// Package serde reads keys and values as serializers write them. Tables, policies, the proxy, the
// console, the commands and mounts all use it, so they agree on what a record means.
//
//	record ▸ Key, Value ▸ Encoded ┬ Ref ▸ Cache.Load ▸ Schema ▸ Payload in Avro, JSON or Protobuf
//	                              ├ Envelopes.Split ▸ Connect's schema, and a payload in JSON
//	                              └ neither: plain JSON, or any other bytes
//
//	schema_id.go                    parses the schema id or GUID, in a prefix or a header
//	envelope.go                     finds the payload in Kafka Connect's envelope
//	cache.go, schema.go             fetch, compile and cache the schemas of the registry
//	compile_queue.go                lets clients take turns at compiling
//	reader*.go                      read the single values of Avro and JSON
//	logical.go                      the logical types of Avro, Connect and Debezium
//	placeholder.go                  what Debezium sends for an unchanged large value
//	print*.go                       write payloads as JSON
//
// The users share primitives, and walk values themselves: masks need the position of each field,
// and tables write directly to columns.
//
// Producers choose the bytes and the schemas, so sizes, depths and work are limited. The package
// checks no rights: a caller checks them before it uses the Cache. Cache and Schema are safe for
// concurrent use, and the other types have one caller at a time. There is no goroutine, and nothing
// has to survive a crash.
package serde
