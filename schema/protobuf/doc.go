// Package protobuf is the schema registry's language of Protocol Buffers: proto2, proto3
// and editions.
//
//	text ------------------------------------> parsed, linked with its imports --write--> canonical and normal text
//	base64 of a FileDescriptorProto --write--> text
//
// A schema comes as the text of a .proto file, or as the serialized descriptor that the
// generated code of Python and C# has. A descriptor is turned into text first, so there is
// one way to read, and the same schema has the same canonical text. That text is written
// here and not by a library, since it is the identity of what is registered: it must not
// change with a version. References are imports, by their names; google/protobuf and the
// files below known are there without any.
//
// Records name their message by its index in the schema. So no form of a schema changes the
// order of messages, and with it that of maps and groups, which descriptors count among them.
//
// The library that parses and links was made for people's own files. What a client can send
// to make it slow is refused before it gets there: limits.go.
package protobuf
