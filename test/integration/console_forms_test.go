package integration

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/test/testclient"
)

// Without a login the console is closed to other machines. An admin token is a login.
func TestConsoleOnOpenAddressNeedsLogin(t *testing.T) {
	t.Parallel()
	n := start(t, set("admin-addr", "0.0.0.0:0"))
	n.browser().Want("/topics", "", http.StatusForbidden, "console-allow-remote")
	n.Stop()

	const token = "a-token-of-the-console"
	b := start(t, set("admin-addr", "0.0.0.0:0"), set("admin-token-file", testclient.WriteFile(t, token)), set("console-allow-remote", "true")).browser()
	b.Want("/topics", "", http.StatusOK, "Admin token", "!Topics")
	b.Want("/login", "password=wrong", http.StatusForbidden, "does not match")
	b.LogIn("", token)
	b.Want("/logout", "x=", http.StatusOK, "Log in")
	b.Want("/topics", "", http.StatusOK, "Admin token")
}

// The forms change topics and groups, and the pages show the result.
func TestConsoleChangesTopicsAndGroups(t *testing.T) {
	t.Parallel()
	n := startWithBucket(t)
	b := n.browser()
	b.Want("/create-topic", "", http.StatusOK)
	b.Want("/create-topic", "name=t&replicas=3", http.StatusBadRequest, "replication factor")
	b.Want("/create-topic", "name=t&partitions=2&table=on&properties=tidewater.iceberg.target.lag.ms%3D500%0Atidewater.iceberg.mode%3Dkey_value",
		http.StatusOK, "was created", "tiered table")
	n.Fill("t", 0, 0, 10)
	b.Await("/topics/t/table", "up to date", "value 9 of partition 0", "+10 rows")
	b.Await("/tables", "topics.t up to date")
	b.Want("/bucket", "", http.StatusOK, "Tiered topics")

	b.Want("/topics/t/settings", "property=retention.ms&value=soon", http.StatusBadRequest, "soon")
	b.Want("/topics/t/settings", "property=retention.ms&value=7200000", http.StatusOK, "retention.ms topic 2 h 7200000")
	b.Want("/topics/t/settings", "property=retention.ms&default=yes", http.StatusOK, "retention.ms 7 days")

	const id = "<b>a/b</b>" // the page has no such tag if the text survives the removal of tags
	query := "id=" + url.QueryEscape(id)
	testclient.Until(t, "commit", func() error { return n.CommitOffset(id, "t", 4) })
	b.Await("/groups", id+" 6 ", "s behind")
	b.Want("/group?"+query, "", http.StatusOK, "a lag of 6 records", "Partition 0 of t lags because the group has no members")
	member, _ := testclient.Open(t, n.KafkaAddr(), kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t"), kgo.ClientID("reader"))
	b.Await("/group?id=busy", "1 member stable", "t 0, 1", "reader")
	b.Want("/group/reset", "id=busy&target=t+0+7", http.StatusBadRequest, "Stop its consumers")
	member.Close()
	b.Want("/group?id=absent", "", http.StatusNotFound)
	for to, change := range map[string]string{
		"earliest": "reads 4 records again", "latest": "skips 6 records", "offset&offset=5&partition=0": "skips 1 record",
		"time&time=2001-01-01T00:00": "reads 4 records again", "time&time=2201-01-01T00:00": "skips 6 records",
	} {
		b.Want("/group/reset?"+query+"&to="+to, "", http.StatusOK, change)
	}
	b.Want("/group/reset?"+query+"&to=offset&offset=11", "", http.StatusBadRequest, "from 0 to 10")
	n.WantCommitted(id, "t", 4)
	b.Want("/group/reset", query+"&target=t+0+7", http.StatusOK, "were reset", "a lag of 3 records")
	n.WantCommitted(id, "t", 7)

	b.Want("/topics/t/trim", "partition=0&offset=3&confirm=u", http.StatusBadRequest, "Nothing was deleted")
	b.Want("/topics/t/trim", "offset=3&confirm=t", http.StatusBadRequest, "Nothing was deleted")
	n.MustHold("t", 0, 10)
	b.Want("/topics/t/trim", "partition=0&offset=3&confirm=t", http.StatusOK, "were deleted", "Offsets 7")

	n.SetQuota("greedy", "producer_byte_rate", 2e6)
	b.Want("/access/quotas", "", http.StatusOK, "client-id greedy producer_byte_rate 2 MB/s")
	payer := testclient.Begin(t, n.KafkaAddr(), "payer", "t", "v")
	b.Want("/transactions", "", http.StatusOK, "payer open")
	b.Want("/transactions/producers?topic=t&partition=0", "", http.StatusOK, "The producer payer has a transaction open at offset 10")
	b.Want("/transactions/producers?topic=t&partition=1", "", http.StatusOK, "remembers no producer")
	b.Want("/transactions/producers?topic=t&partition=2", "", http.StatusNotFound, "There is no partition 2")

	// The deletion waits for the table, and the table for open transactions.
	if err := payer.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	b.Want("/topics/t/delete", "confirm=", http.StatusBadRequest, "Nothing was deleted")
	b.Want("/topics/t/delete", "confirm=t", http.StatusOK, "was deleted", "There are no topics yet")
}

// One switch makes a tiered topic whose values bring the columns.
func TestConsoleSwitchMakesATable(t *testing.T) {
	t.Parallel()
	n := startWithBucket(t)
	b := n.browser()
	b.Want("/create-topic", "", http.StatusOK, "Iceberg table")
	b.Want("/create-topic", "name=t&table=on", http.StatusOK, "was created", "tiered table")
	if err := n.Client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(`{"city": "Oslo"}`)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	b.Await(testclient.QueryURL("SELECT city FROM t"), "city Oslo ")
}
