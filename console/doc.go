// Package console serves the web console on a broker's admin address: pages from Go templates, with
// htmx for live parts and uPlot for charts. docs/decisions/0028-console.md has the reasons.
//
//	browser ▸ host, origin ▸ login ▸ limits ▸ form token ▸ page ▸ relay  ▸ the Kafka API of any broker
//	                                                           ├▸ report ▸ tiers, disks and history
//	                                                           ├▸ watch  ▸ read replicas, the last drill
//	                                                           └▸ status, catalog, schema registry, Kafka Connect
//
// To add a page, write a function that takes a *visit, add it in routes, and put its template into
// templates/pages. The template defines "content", and gets a page. Parts that several pages use
// are in templates/parts.html, and the functions of templates in format.go.
//
// Invariants:
//   - A page changes the cluster and reads records only through visit.client, which acts as the
//     person who is logged in. So the Kafka API checks the ACLs. Before a page shows anything from
//     another source, or changes a schema, it calls visit.may or visit.need.
//   - Kafka Connect has no ACLs of its own. Its pages check those of the cluster in onConnect.
//   - GET changes nothing, except in a login at the OpenID provider, which package oidc ties to one
//     browser. Every POST carries the form token.
//   - Every POST is in the audit log, once. Add a line for a new one to broker/auditlog/routes.go,
//     and answer a failure with a status of 400 or more.
//   - Pages have no inline script and no style attribute: the Content-Security-Policy forbids both.
//   - Sessions, requests in progress, forms and lists are bounded.
//
// No goroutine of the package outlives its request. Sessions end with the process.
package console
