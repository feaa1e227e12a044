package catalogauth

import (
	"fmt"
	"strings"
	"weak"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/security/auth"
)

// client is who sent a request, with what the ACLs allow.
//
// A table needs the ACLs of its topic. A view, a namespace, and a table that belongs to no topic
// need ACLs on the resource type Topic, too, as if each were a topic with the name of the table,
// NAMESPACE.TABLE. A namespace is the name "NAMESPACE.": so one ACL on the prefix "analytics." is
// about the namespace and everything in it.
//
// Producers have Write on a topic, and often Create. But the rows of an engine pass none of the
// topic's policies. So to create or change the table of a topic, a client also needs Alter.
type client struct {
	access *Access
	who    auth.Client
	// used has the last result of usedNamespaces. It can take a megabyte, so a request must not keep
	// it while its client reads the answer.
	used weak.Pointer[map[string]bool]
}

// operations are those of Kafka's ACLs that stand for the rights.
var operations = map[server.Right]struct {
	is   auth.Operation
	name string
}{
	server.Describe: {auth.Describe, "Describe"},
	server.Read:     {auth.Read, "Read"},
	server.Write:    {auth.Write, "Write"},
	server.Alter:    {auth.Alter, "Alter"},
	server.Create:   {auth.Create, "Create"},
	server.Drop:     {auth.Delete, "Delete"},
}

// User implements server.Client.
func (c *client) User() (name string, administrator bool) {
	if c.who.Principal == auth.Anonymous {
		return "", false
	}
	return string(c.who.Principal), c.access.cfg.Authorizer.Administers(&c.who)
}

// May implements server.Client.
func (c *client) May(right server.Right, on server.Target) error {
	z := c.access.cfg.Authorizer
	if z == nil {
		return nil
	}
	if right == server.List {
		return c.mayList(on)
	}
	rules := z.Rules()
	cluster := func(o auth.Operation) bool { return z.Allows(rules, &c.who, o, auth.Cluster, auth.ClusterName) }
	if right == server.AnyFile {
		if cluster(auth.Alter) {
			return nil
		}
		return fmt.Errorf("%w: %s needs an ACL for the operation Alter on the cluster, because the files may be of any table",
			catalog.ErrDenied, c.who.Principal)
	}
	operation := operations[right]
	resource, ofTopic := c.resource(on)
	// As for topics, the right to create may also be given for the whole cluster.
	if z.Allows(rules, &c.who, operation.is, auth.Topic, resource) || right == server.Create && cluster(auth.Create) {
		if ofTopic && (right == server.Write || right == server.Create) {
			return c.May(server.Alter, on)
		}
		return nil
	}
	// The text names no topic, since it must not show which topics exist.
	if on.Table == "" {
		return fmt.Errorf("%w: %s needs an ACL for the operation %s on the topic prefix %q, which stands for the namespace",
			catalog.ErrDenied, c.who.Principal, operation.name, on.Namespace.String()+".")
	}
	if on.View {
		return fmt.Errorf("%w: %s needs an ACL for the operation %s on the topic name %q, which stands for the view",
			catalog.ErrDenied, c.who.Principal, operation.name, on.Ident())
	}
	return fmt.Errorf("%w: %s needs an ACL for the operation %s on the topic of the table %s (or on the topic name %[4]q, if the table belongs to no topic)",
		catalog.ErrDenied, c.who.Principal, operation.name, on.Ident())
}

// mayList is May for server.List. It reads nothing from the bucket.
func (c *client) mayList(on server.Target) error {
	used := c.used.Value()
	if used == nil {
		used = new(c.usedNamespaces())
		c.used = weak.Make(used)
	}
	if (*used)[on.Namespace.String()] || c.May(server.Create, on) == nil {
		return nil
	}
	return c.May(server.Describe, on)
}

// defaultNamespace is no secret. It can have the tables of a user's deleted topics.
const defaultNamespace = "topics"

// usedNamespaces returns the namespaces in or below which the client may describe a topic's table,
// or a name that an ACL has.
func (c *client) usedNamespaces() map[string]bool {
	z, used := c.access.cfg.Authorizer, map[string]bool{defaultNamespace: true}
	rules := z.Rules()
	add := func(name, resource string) {
		end := strings.LastIndexByte(name, '.')
		if end < 0 || used[name[:end]] || !z.Allows(rules, &c.who, auth.Describe, auth.Topic, resource) {
			return
		}
		for ; end >= 0; end = strings.LastIndexByte(name[:end], '.') {
			used[name[:end]] = true
		}
	}
	for table, topic := range c.access.cfg.TopicsByTable() { // order does not matter
		add(table, topic)
	}
	last := ""
	for _, acl := range rules.All() {
		if acl.Resource == auth.Topic && acl.Name != last {
			last = acl.Name
			add(last, last)
		}
	}
	return used
}

// resource returns the topic name whose ACLs are about a target, and whether the target belongs to
// a real topic.
func (c *client) resource(on server.Target) (name string, ofTopic bool) {
	if on.Table == "" {
		return on.Namespace.String() + ".", false
	}
	if topic := c.access.cfg.TopicOf(on); topic != "" {
		return topic, true
	}
	return on.Ident().String(), false
}
