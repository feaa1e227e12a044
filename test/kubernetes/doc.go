// Package kubernetes tests the image, the Helm chart and the operator of a release on a real
// Kubernetes node, under the load of a client.
//
// The script run builds the release, and the script node starts the node in namespaces of its own.
// The tests have the build tag kubernetes, and run inside these namespaces, as root. Each test has
// a Kubernetes namespace with the Pod Security level restricted, and with the development store in
// a pod. The tests stand in for cert-manager and for the controller of load balancers.
package kubernetes
