// Package locate finds the admin API, the catalog and the schema registry of a cluster from the
// Kafka address of one broker. A broker keeps a Directory, and a command asks it through a Cluster.
//
//	command ▸ DescribeCluster, with Tag ▸ Kafka port   after the login: identity and listen addresses
//	command ▸ GET /health/identity      ▸ HTTP port    without a login: is this the same cluster?
//
// A broker does not know by which name a client reaches it. So a command combines the broker's
// ports with the host that it has dialed. Behind a port mapping, the result may lead to another
// cluster, and the second step detects that. It protects from mistakes; only TLS protects from
// impostors.
//
// A broker answers both questions without the controller. Nothing is stored.
package locate
