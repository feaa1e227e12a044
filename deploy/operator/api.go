package main

import (
	"encoding/json"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// manifests/crds.yaml describes and validates the fields of these types.
var groupVersion = schema.GroupVersion{Group: "tidewater.dev", Version: "v1alpha1"}

// The four kinds.
type (
	Cluster = Resource[ClusterSpec]
	Topic   = Resource[TopicSpec]
	User    = Resource[UserSpec]
	Schema  = Resource[SchemaSpec]
)

// Resource is a resource with the spec S.
type Resource[S any] struct {
	meta.TypeMeta   `json:",inline"`
	meta.ObjectMeta `json:"metadata,omitzero"`
	Spec            S      `json:"spec"`
	Status          Status `json:"status,omitzero"`
}

// List is a list of resources with the spec S.
type List[S any] struct {
	meta.TypeMeta `json:",inline"`
	meta.ListMeta `json:"metadata,omitzero"`
	Items         []Resource[S] `json:"items"`
}

// DeepCopyObject implements runtime.Object.
func (r *Resource[S]) DeepCopyObject() runtime.Object { return clone(r) }

// DeepCopyObject implements runtime.Object.
func (l *List[S]) DeepCopyObject() runtime.Object { return clone(l) }

// clone copies a value that was decoded from JSON.
func clone[T any](from *T) *T {
	to := new(T)
	text, err := json.Marshal(from)
	if err == nil {
		err = json.Unmarshal(text, to)
	}
	if err != nil {
		panic(err)
	}
	return to
}

func addKinds(s *runtime.Scheme) {
	addKind[ClusterSpec](s, "Cluster")
	addKind[TopicSpec](s, "Topic")
	addKind[UserSpec](s, "User")
	addKind[SchemaSpec](s, "Schema")
	meta.AddToGroupVersion(s, groupVersion)
}

func addKind[S any](s *runtime.Scheme, kind string) {
	s.AddKnownTypeWithName(groupVersion.WithKind(kind), &Resource[S]{})
	s.AddKnownTypeWithName(groupVersion.WithKind(kind+"List"), &List[S]{})
}

// Status is the status of all kinds.
type Status struct {
	Conditions      []meta.Condition `json:"conditions,omitempty"`
	ClusterID       string           `json:"clusterID,omitempty"`
	Incarnation     int64            `json:"incarnation,omitempty"`
	Owner           bool             `json:"owner,omitempty"`
	Properties      []string         `json:"properties,omitempty"`
	PasswordVersion string           `json:"passwordVersion,omitempty"`
	SchemaID        int              `json:"schemaID,omitempty"`
}

// Policy says what happens to data when its resource or its broker goes.
type Policy string

// policyDelete is the only policy that deletes. The default is Retain.
const policyDelete Policy = "Delete"

// ClusterSpec describes a cluster.
type ClusterSpec struct {
	Brokers     int            `json:"brokers"`
	Values      map[string]any `json:"values"`
	ClusterID   string         `json:"clusterID,omitempty"`
	ReadReplica *ReadReplica   `json:"readReplica,omitempty"`
	Restore     *Restore       `json:"restore,omitempty"`
	Volumes     Volumes        `json:"volumes,omitzero"`

	// Administrators are the users whose resources may have rights that lead to a super user's.
	Administrators []string `json:"administrators,omitempty"`
}

// ReadReplica makes a cluster serve the bucket of another one.
type ReadReplica struct {
	ClusterID string `json:"clusterID,omitempty"`
}

// Restore names the cluster in the bucket that a restore continues and fences.
type Restore struct {
	ClusterID        string `json:"clusterID"`
	Incarnation      int64  `json:"incarnation"`
	TakeOver         bool   `json:"takeOver,omitempty"`
	WithoutPasswords bool   `json:"withoutPasswords,omitempty"`
	WithoutHashKeys  bool   `json:"withoutHashKeys,omitempty"`
	EndAtDamage      bool   `json:"endAtDamage,omitempty"`
}

// Volumes says when the brokers' volumes are deleted.
type Volumes struct {
	WhenDecommissioned Policy `json:"whenDecommissioned,omitempty"`
	WhenDeleted        Policy `json:"whenDeleted,omitempty"`
}

// Content has the fields that Topic, User and Schema share.
type Content struct {
	Cluster string `json:"cluster"`
	Name    string `json:"name,omitempty"`
	Adopt   bool   `json:"adopt,omitempty"`
}

func (c Content) content() Content { return c }

type contentSpec interface {
	content() Content
	// deletesData reports whether a finalizer must delete data before the resource goes.
	deletesData() bool
}

// TopicSpec describes a topic.
type TopicSpec struct {
	Content     `json:",inline"`
	Partitions  int32             `json:"partitions,omitempty"`
	Replicas    int16             `json:"replicas,omitempty"`
	Tiered      bool              `json:"tiered,omitempty"`
	Table       *Table            `json:"table,omitempty"`
	Properties  map[string]string `json:"properties,omitempty"`
	WhenDeleted Policy            `json:"whenDeleted,omitempty"`
}

func (s TopicSpec) deletesData() bool { return s.WhenDeleted == policyDelete }

// Table describes the table of a topic.
type Table struct {
	Mode       string `json:"mode,omitempty"`
	JSONSchema string `json:"jsonSchema,omitempty"`
}

// UserSpec describes a user.
type UserSpec struct {
	Content  `json:",inline"`
	Password *SecretKey       `json:"password,omitempty"`
	ACLs     []ACL            `json:"acls,omitempty"`
	Roles    []string         `json:"roles,omitempty"`
	Quotas   map[string]int64 `json:"quotas,omitempty"`
}

func (UserSpec) deletesData() bool { return false }

// SecretKey names a value of a Secret in the same namespace.
type SecretKey struct {
	Secret string `json:"secret"`
	Key    string `json:"key"`
}

// ACL allows or denies operations on a resource.
type ACL struct {
	Resource   string   `json:"resource"`
	Name       string   `json:"name,omitempty"`
	Prefix     bool     `json:"prefix,omitempty"`
	Operations []string `json:"operations"`
	Deny       bool     `json:"deny,omitempty"`
}

// SchemaSpec describes a subject and its newest schema.
type SchemaSpec struct {
	Content       `json:",inline"`
	Type          string      `json:"type"`
	Schema        string      `json:"schema"`
	References    []Reference `json:"references,omitempty"`
	Compatibility string      `json:"compatibility,omitempty"`
	WhenDeleted   Policy      `json:"whenDeleted,omitempty"`
}

func (s SchemaSpec) deletesData() bool { return s.WhenDeleted == policyDelete }

// Reference names a schema that another one uses.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}
