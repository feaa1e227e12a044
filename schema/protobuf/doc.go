// Package protobuf implements Protocol Buffers for the schema registry: proto2, proto3 and
// editions.
//
//	text ------------------------------------> parsed, linked with its imports --write--> canonical and normal text
//	base64 of a FileDescriptorProto --write--> text
//
// A schema arrives as the text of a .proto file, or as the serialized descriptor from generated
// Python or C# code. A descriptor is first converted to text, so there is one parsing path, and
// both forms have the same canonical text. This package writes that text itself, because it
// identifies a registered schema and must not change with a library version. References are
// imports, matched by name. google/protobuf and the files in the directory known need no reference.
//
// Records identify their message by its index in the schema. So every form of a schema keeps the
// order of messages, including maps and groups, which descriptors count as messages.
//
// The library that parses and links is designed for trusted input. limits.go rejects input that
// would make it slow.
package protobuf
