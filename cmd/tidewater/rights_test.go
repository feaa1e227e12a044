package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
)

func TestRefusalNamesOnlyTheMissingRight(t *testing.T) {
	produce := &cobra.Command{Use: "produce"}
	(&cobra.Command{Use: "tidewater"}).AddCommand(produce)
	for reason, hinted := range map[string]bool{"not authorized": true, "User:ann needs an ACL for the operation Alter on the cluster": false} {
		err := explainRefusal(produce, fmt.Errorf("%w: %s", kerr.TopicAuthorizationFailed, reason))
		if strings.Contains(err.Error(), "needs the right Write") != hinted {
			t.Errorf("got %v", err)
		}
	}
}
