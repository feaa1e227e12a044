package auditlog

// route describes the requests of one pattern of http.ServeMux.
type route struct {
	pattern string
	// action is NOUN.VERB, and the noun is the type of the resource. Requests without an action change
	// nothing, and are not recorded.
	action string
	// name is the name of the resource. Each {field} in it is replaced by its value.
	name string
	// details are the fields for Event.Details, separated by spaces. List no field that can have a
	// secret.
	details string
}

// routes returns the HTTP routes of an interface, except those of GET and HEAD. A route that is
// missing here is still recorded, with its method and path, but TestEveryRouteIsListed fails.
//
// A field is one of these:
//
//	name      a wildcard of the pattern, or else a field of what the handler has decoded
//	a.b       the field b in the object a, or in each object of the array a
//	?name     a parameter of the query
//	<name     a field of the answer's JSON body; < alone is the whole answer
//	own=field the field, under another name in the details
func routes(via Interface) []route {
	switch via {
	case Admin:
		return adminRoutes
	case Console:
		return consoleRoutes
	case Catalog:
		return catalogRoutes
	case SchemaRegistry:
		return registryRoutes
	}
	return nil
}

var adminRoutes = []route{
	{"PUT /v1/brokers/{id}/maintenance", "broker.set-maintenance", "{id}", "on force"},
	{"PUT /v1/brokers/{id}/draining", "broker.set-draining", "{id}", "on force"},
	{"DELETE /v1/brokers/{id}", "broker.unregister", "{id}", ""},
	{"PUT /v1/topics/{name}/replicas", "topic.set-replicas", "{name}", "replicas"},
	{"PUT /v1/tables/{name}/choice", "table.resolve", "{name}", "choice"},
	{"PUT /v1/tables/{name}/job", "table.maintain", "{name}", "kind dry_run older_than_ns keep now accept_losses"},
	{"POST /v1/topic-jobs", "topic.begin-job", "{topic}", "action as replicas at dry_run ignore_schema_conflicts <id"},
	{"DELETE /v1/secret", "cluster.rotate-secret", "", ""},
	{"PUT /v1/promotion", "cluster.promote", "", "take_over without_topics without_passwords without_hash_keys"},
	{"DELETE /v1/promotion", "cluster.cancel-promotion", "", "<canceled"},
}

// consoleRoutes apply only if the console has sent no change to the Kafka API for the request. If
// it has, the broker that answered has recorded the change. If it has asked a Connect worker, it
// calls Report.
var consoleRoutes = []route{
	{pattern: "POST /login"},        // changes only a session; Log.LoginFailed records failures
	{pattern: "POST /logout"},       // changes only a session
	{pattern: "POST /schema/check"}, // only validates
	{"POST /create-topic", "topic.create", "{name}", ""},
	{"POST /topics/{name}/settings", "topic.alter-configs", "{name}", "property"},
	{"POST /topics/{name}/trim", "topic.delete-records", "{name}", ""},
	{"POST /topics/{name}/delete", "topic.delete", "{name}", ""},
	{"POST /topics/{name}/messages/new", "topic.produce", "{name}", "partition"},
	{"POST /topics/{name}/policy", "topic.alter-configs", "{name}", ""},
	{"POST /access/set-user", "user.set-password", "{user}", ""},
	{"POST /access/delete-user", "user.delete-password", "{user}", ""},
	{"POST /access/create-acl", "acl.create", "{principal}", "permission operation resource name"},
	{"POST /access/delete-acl", "acl.delete", "{principal}", "permission operation resource name"},
	{"POST /access/set-quota", "quota.alter", "", "user client-id ip quota"},
	{"POST /access/delete-quota", "quota.alter", "{entity}", "quota"},
	{"POST /schema/new", "subject.register-schema", "{subject}", ""},
	{"POST /schema/level", "subject.set-config", "{?subject}", "compatibility"},
	{"POST /schema/delete", "subject.delete", "{?subject}", ""},
	{"POST /group/reset", "group.set-offsets", "{id}", ""},
	{"POST /transform", "transform.control", "{?name}", "action"},
	{"POST /transform/edit", "transform.edit", "{?name}", "action"},
	{"POST /connect/{cluster}/connector", "connector.control", "{?name}", "cluster action task"},
	{"POST /connect/{cluster}/create", "connector.create", "", "cluster ?class"},
	{"POST /connect/{cluster}/edit", "connector.edit", "{?name}", "cluster"},
}

// catalogRoutes have no properties and no SQL of views, since these can have keys of a bucket.
var catalogRoutes = []route{
	{pattern: "POST /v1/oauth/tokens"},                                  // a login; Log.LoginFailed records failures
	{pattern: "POST /v1/namespaces/{namespace}/tables/{table}/metrics"}, // an engine's report, which is not stored
	{pattern: "POST /v1/namespaces/{namespace}/tables/{table}/sign"},    // see Log.RecordAccess
	{"POST /v1/namespaces", "namespace.create", "{namespace}", ""},
	{"DELETE /v1/namespaces/{namespace}", "namespace.delete", "{namespace}", ""},
	{"POST /v1/namespaces/{namespace}/properties", "namespace.alter-properties", "{namespace}", "<updated <removed"},
	{"POST /v1/namespaces/{namespace}/tables", "table.create", "{namespace}.{name}", "stage-create"},
	{"POST /v1/namespaces/{namespace}/register", "table.register", "{namespace}.{name}", "metadata-location overwrite"},
	{"POST /v1/namespaces/{namespace}/tables/{table}", "table.commit", "{namespace}.{table}", "updates.action"},
	{"DELETE /v1/namespaces/{namespace}/tables/{table}", "table.delete", "{namespace}.{table}", "purgeRequested"},
	{"POST /v1/namespaces/{namespace}/tables/{table}/replay", "table.replay", "{namespace}.{table}", "<moved"},
	{"POST /v1/tables/rename", "table.rename", "{source.namespace}.{source.name}", "destination.namespace destination.name"},
	{"POST /v1/transactions/commit", "catalog.commit-tables", "", ""},
	{"POST /v1/namespaces/{namespace}/views", "view.create", "{namespace}.{name}", ""},
	{"POST /v1/namespaces/{namespace}/register-view", "view.register", "{namespace}.{name}", "metadata-location"},
	{"POST /v1/namespaces/{namespace}/views/{view}", "view.commit", "{namespace}.{view}", "updates.action"},
	{"DELETE /v1/namespaces/{namespace}/views/{view}", "view.delete", "{namespace}.{view}", ""},
	{"POST /v1/views/rename", "view.rename", "{source.namespace}.{source.name}", "destination.namespace destination.name"},
}

// listRoutes describe each element of a list of changes, by the pattern of their request. Their own
// pattern is the name of that list. A request without any change keeps its line in routes.
var listRoutes = map[string]route{
	"POST /v1/transactions/commit": {"table-changes", "table.commit", "{identifier.namespace}.{identifier.name}", "updates.action"},
}

// registryRoutes use the answer, because the leader of _schemas decodes the body, on any broker.
var registryRoutes = []route{
	{pattern: "POST /subjects/{subject}"},                                  // looks up a schema
	{pattern: "POST /compatibility/subjects/{subject}/versions"},           // only validates
	{pattern: "POST /compatibility/subjects/{subject}/versions/{version}"}, // only validates
	{"POST /subjects/{subject}/versions", "subject.register-schema", "{subject}", "<id"},
	{"DELETE /subjects/{subject}", "subject.delete", "{subject}", "versions=< permanent"},
	{"DELETE /subjects/{subject}/versions/{version}", "subject.delete-version", "{subject}", "version=< permanent"},
	{"PUT /config", "registry.set-config", "", "<compatibility <normalize"},
	{"DELETE /config", "registry.delete-config", "", ""},
	{"PUT /config/{subject}", "subject.set-config", "{subject}", "<compatibility <normalize"},
	{"DELETE /config/{subject}", "subject.delete-config", "{subject}", ""},
	{"PUT /mode", "registry.set-mode", "", "<mode force"},
	{"DELETE /mode", "registry.delete-mode", "", ""},
	{"PUT /mode/{subject}", "subject.set-mode", "{subject}", "<mode force"},
	{"DELETE /mode/{subject}", "subject.delete-mode", "{subject}", ""},
}
