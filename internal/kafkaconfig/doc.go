// Package kafkaconfig knows Kafka's properties of single groups, those of brokers
// that give their defaults and bound them, and those of client metrics: names,
// types, defaults, what they mean, and what is wrong with a value. Those of topics
// are in topicconfig, whose types it shares.
//
// It stands between the controller, which refuses faulty properties, the Kafka
// API, which describes Groups and ClientMetrics, and the coordinators, which read a
// Group by the properties' names.
//
// To add a property of groups, add a row to the table in group.go, and rows for the
// broker properties that it names to the one in broker.go; then read it where it
// has its effect, Group{…}.Millis("share.session.timeout.ms"). Nothing else needs
// to know of it.
//
// Uploads are the broker properties that limit and pause uploads to the bucket.
//
// It is a leaf without state.
package kafkaconfig
