package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
)

// neededRights has the rights of commands, or of all commands below one. Most answers of the Kafka
// API have only an error code. $1 and $2 are arguments, and $* all of them, so a text has no name
// that the user did not type.
var neededRights = map[string]string{
	"produce":              "Write on topic $1, and Create if the topic does not exist",
	"consume":              "Read on topic $1",
	"topic create":         "Create on topic $*",
	"topic delete":         "Delete on topic $*",
	"topic trim":           "Delete on topic $1",
	"topic alter":          "AlterConfigs on topic $1",
	"topic add-partitions": "Alter on topic $1",
	"topic describe":       "Describe and DescribeConfigs on topic $1",
	"topic list":           "DescribeConfigs on the topics",
	"group describe":       "Describe on group $1 and on its topics",
	"group delete":         "Delete on group $*",
	"group seek":           "Read on group $1 and on topic $2",
	"replica replay":       "Write on the topics in $*",
	"cluster properties":   "DescribeConfigs on the cluster, and AlterConfigs for a change",
	"features raise":       "Alter on the cluster",
	"cluster log-level":    "DescribeConfigs on the cluster, and AlterConfigs for a change",
	"quota":                "DescribeConfigs on the cluster, and AlterConfigs for a change",
	"acl":                  "Describe on the cluster, and Alter for a change",
	"role":                 "Describe on the cluster, and Alter for a change",
	"user":                 "Describe on the cluster, and Alter for a change",
}

// explainRefusal adds user, right and resource to an authorization error of the Kafka API.
func explainRefusal(c *cobra.Command, err error) error {
	ofGroup := errors.Is(err, kerr.GroupAuthorizationFailed)
	if !ofGroup && !errors.Is(err, kerr.TopicAuthorizationFailed) && !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return err
	}
	if strings.Contains(err.Error(), "needs an ACL") {
		return err // the broker has named the missing right, which need not be the usual one
	}
	right, ok := neededRights[subcommandOf(c)]
	if !ok {
		if right, ok = neededRights[subcommandOf(c.Parent())]; !ok {
			return err
		}
	}
	if ofGroup && c.Name() == "consume" {
		right = "Read on group " + flagOr(c, "group", "")
	}
	who := "User:ANONYMOUS"
	switch user, cert := flagOr(c, "user", userEnv), flagOr(c, "tls-cert", ""); {
	case flagOr(c, "kerberos", "") == "true":
		who = "the user of the Kerberos ticket"
	case user != "":
		who = "User:" + user
	case cert != "":
		who = "the user of the certificate " + cert
	}
	f := c.Flags()
	right = strings.NewReplacer("$1", f.Arg(0), "$2", f.Arg(1), "$*", strings.Join(f.Args(), ", ")).Replace(right)
	return fmt.Errorf("%w (%s needs the right %s; an administrator grants rights with 'tidewater acl allow')", err, who, right)
}
