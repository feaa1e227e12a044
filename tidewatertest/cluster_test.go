package tidewatertest_test

import (
	"net"
	"net/http"
	"testing"

	"tidewater/internal/objstore"
	"tidewater/test/testclient"
	"tidewater/tidewatertest"
)

func TestMain(m *testing.M) {
	tidewatertest.Main()
	m.Run()
}

// t is the test in which the example runs.
var t *testing.T

func TestExample(test *testing.T) {
	t = test
	t.Parallel()
	ExampleStart()
}

func TestBrokerHasBucketCatalogRegistryAndProxy(t *testing.T) {
	t.Parallel()
	c := tidewatertest.Start(t, tidewatertest.Setting("default-partitions", "2"))
	b := c.Brokers[0]
	k := testclient.NewKafka(t, b.KafkaAddr())
	if _, err := k.Admin.CreateTopic(t.Context(), -1, -1, map[string]*string{"tidewater.iceberg.mode": new("key_value")}, "t"); err != nil {
		t.Fatal(err)
	}
	k.Fill("t", 1, 0, 3)
	testclient.NewBrowser(t, b.AdminAddr()).Await(testclient.QueryURL("SELECT count(*) FROM t"), "count(*) 3 ")
	api := testclient.API{T: t, Client: http.DefaultClient}
	api.Want("http://"+b.CatalogAddr()+"/v1/namespaces/topics/tables/t", "", "200")
	api.Want("http://"+b.RegistryAddr()+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
	testclient.NewProxy(t, b.ProxyAddr()).Want("GET /topics/t/partitions/1/offsets", "", "200", `"end_offset":3`)

	store, err := objstore.OpenS3(objstore.Config{Endpoint: c.Bucket.Endpoint, Region: c.Bucket.Region, Bucket: c.Bucket.Name,
		AccessKey: c.Bucket.AccessKey, SecretKey: c.Bucket.SecretKey})
	if err != nil {
		t.Fatal(err)
	}
	if page, err := store.List(t.Context(), "", "", 1); len(page.Objects) == 0 {
		t.Errorf("the bucket lists no object: %v", err)
	}
}

func TestClusterServesWhileABrokerIsStopped(t *testing.T) {
	t.Parallel()
	c := tidewatertest.Start(t, tidewatertest.Brokers(3))
	k := testclient.NewKafka(t, c.Brokers[2].KafkaAddr())
	testclient.Until(t, "create the topic", func() error { // a busy machine can make a broker seem down
		_, err := k.Admin.CreateTopic(t.Context(), 1, 3, nil, "t")
		return err
	})
	k.Fill("t", 0, 0, 5)
	first := c.Brokers[0]
	first.Stop()
	wantClosed(t, first.KafkaAddr())
	k.Fill("t", 0, 5, 10)
	first.Restart()
	testclient.NewKafka(t, first.KafkaAddr()).MustHold("t", 0, 10)
}

func TestDataSurvivesARestartAndBrokersEndWithTheTest(t *testing.T) {
	t.Parallel()
	var addr string
	t.Cleanup(func() { wantClosed(t, addr) })
	b := tidewatertest.Start(t).Brokers[0]
	addr = b.KafkaAddr()
	k := testclient.NewKafka(t, addr)
	if _, err := k.Admin.CreateTopic(t.Context(), 1, 1, nil, "t"); err != nil {
		t.Fatal(err)
	}
	k.Fill("t", 0, 0, 5)
	b.Restart()
	testclient.NewKafka(t, addr).MustHold("t", 0, 5)
}

func wantClosed(t *testing.T, addr string) {
	t.Helper()
	if conn, err := net.Dial("tcp", addr); err == nil {
		conn.Close()
		t.Errorf("%s accepts connections", addr)
	}
}
