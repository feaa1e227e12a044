package schema

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"tidewater/security/auth"
)

// Change is a request that changes the registry.
type Change struct {
	Subject   string // empty if the change can affect all subjects
	Registers bool   // it adds a version; all other changes delete something or alter settings
	// Body is the request's JSON. The references in a registration can need further rights.
	Body string
}

// questions are the POST routes that change nothing.
var questions = []string{
	"POST /subjects/{subject}",
	"POST /compatibility/subjects/{subject}/versions", "POST /compatibility/subjects/{subject}/versions/{version}",
}

// ChangeOf returns what a request changes. ok is false if it only reads.
func (r *Registry) ChangeOf(req *http.Request) (c Change, ok bool) {
	_, pattern := r.api.Handler(req)
	if req.Method == http.MethodGet || req.Method == http.MethodHead || slices.Contains(questions, pattern) {
		return c, false
	}
	// The mode IMPORT lets a writer choose ids, which all subjects share. It could take one that
	// another user's records name.
	if strings.Contains(pattern, " /mode") {
		return c, true
	}
	// Each route with a subject has it in its second segment. A path that the router cleans first is
	// only redirected, and changes nothing.
	if segments := strings.Split(req.URL.EscapedPath(), "/"); len(segments) > 2 {
		c.Subject, _ = url.PathUnescape(segments[2]) // after an error, the strictest rule applies
	}
	c.Registers = req.Method == http.MethodPost
	return c, true
}

// Lacks returns the ACL that a client lacks for the change, in words, or "" if it may make it. may
// reports the client's rights on a topic.
//
// Producers, policies and tables depend on a topic's subjects, so only its writers change them.
// Other subjects have no owner. Any user of the registry can add to those, but not take from them.
func (c Change) Lacks(may func(o auth.Operation, topic string) bool) string {
	if !may(auth.Write, Topic) {
		return "the operation Write on the topic " + Topic + ", where schemas are"
	}
	switch topic, owned := topicOf(c.Subject); {
	case owned && may(auth.Write, topic), !owned && c.Registers:
		return c.lacksForReferences(may)
	case may(auth.Alter, Topic):
		return ""
	case owned:
		return fmt.Sprintf("the operation Write on the topic %.249s, which owns this subject, or for Alter on the topic %s", topic, Topic)
	}
	return "the operation Alter on the topic " + Topic + ", because this change can affect the topics of all users"
}

// lacksForReferences is Lacks for the references in the body. A reference keeps the owners of a
// subject from deleting it, so a stranger to their topic must not add one.
func (c Change) lacksForReferences(may func(o auth.Operation, topic string) bool) string {
	if !c.Registers {
		return ""
	}
	var given struct {
		References references `json:"references"`
	}
	_ = json.NewDecoder(strings.NewReader(c.Body)).Decode(&given) // Registry.body refuses what fails here
	for _, r := range given.References {
		if topic, owned := topicOf(r.Subject); owned && !may(auth.Describe, topic) && !may(auth.Alter, Topic) {
			return fmt.Sprintf("the operation Describe on the topic %.249s, which owns a subject that the schema refers to", topic)
		}
	}
	return ""
}

// topicOf returns the topic that owns a subject, if one does.
func topicOf(subject string) (topic string, owned bool) {
	if topic, owned = strings.CutSuffix(subject, "-value"); owned {
		return topic, true
	}
	return strings.CutSuffix(subject, "-key")
}
