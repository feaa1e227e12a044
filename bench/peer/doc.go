// Package peer downloads Apache Kafka and builds the commands that run it, so that bench can
// compare it with Tidewater on the same machine. The package runs only Maven and Kafka's storage
// tool. The caller starts and stops the brokers.
//
// Maven downloads the jars of the versions in pom.xml from Maven Central into a directory outside
// the repository. Maven's own settings (mirrors, proxies) apply. The package needs a Java runtime
// and Maven: on Debian and Ubuntu, `apt-get install default-jre-headless maven`.
//
// Each node is a broker and a KRaft controller in one process. It uses Kafka's default heap size,
// garbage collector and settings, except for those in Cluster.properties.
package peer
