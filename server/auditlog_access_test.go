package server

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/test/testclient"
)

func TestAuditLogHasLoginsAndRefusedRequests(t *testing.T) {
	n, ctx := newSecuredTables(t, func(c *Config) { c.AuditLogAccess, c.ProxyAddr = true, "127.0.0.1:0" }), t.Context()
	n.allow("theirs", kmsg.ACLOperationDescribe)
	n.allow("other", kmsg.ACLOperationWrite) // for a producer id
	alice, _ := openClient(t, n.KafkaAddr(), n.signer.as("alice", "pencil")...)
	wantRefusal(t, alice.ProduceSync(ctx, &kgo.Record{Topic: "hers"}).FirstErr(), "AUTHORIZATION_FAILED")
	if _, err := alice.SeedBrokers()[0].Request(ctx, &kmsg.HeartbeatRequest{Group: "g"}); err != nil {
		t.Fatal(err)
	}
	n.catalogUser("alice", "pencil").want("GET namespaces/topics/tables/theirs", "", 403, "")
	testclient.Proxy{T: t, Client: n.http(), URL: "https://alice:pencil@" + n.ProxyAddr()}.Want("GET /topics/theirs/partitions/0/records?offset=0", "", "403")
	testclient.AwaitEvents(t, n.client,
		"User:alice kafka user.login user alice success",
		"User:alice kafka request.refuse request Produce denied", "User:alice kafka request.refuse request Heartbeat denied",
		"User:alice catalog user.login user alice success", "User:alice catalog request.refuse request GET /v1/namespaces/topics/tables/theirs denied",
		"User:alice proxy user.login user alice success", "User:alice proxy request.refuse request Fetch denied")
}
