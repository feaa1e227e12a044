package integration

import (
	"testing"

	"tidewater/test/testclient"
)

// The proxy never takes a request that it has not understood for another one.
func TestProxyObeysOrRefuses(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 2, nil)
	p := n.proxy()
	p.Want("POST /topics/t/partitions/0", `{"key_schema":null,"records":[{"value":0,"partition":0},{"value":1},{"value":2}]}`, "200")
	path := p.Consumer("g", "c", `,"format":"JSON","auto.commit.enable":false`, "t")
	p.Want("GET "+path+"/records?"+testclient.LongPoll, "{}", "200", `"offset":2`)

	const first, records = `[{"topic":"t","partition":0,"offset":0}]`, `"records":[{"value":1}]`
	for _, c := range []struct{ call, body, want string }{
		{"POST " + path + "/offsets", `{"ofsets":` + first + `}`, "ofsets"},
		{"POST " + path + "/offsets", `{"offsets":` + first + `,"Offsets":null}`, "repeated"},
		{"POST " + path + "/offsets", `{"offsets":[],"partitions":` + first + `}`, "no other list"},
		{"POST " + path + "/offsets", `{"partitions":[{"topic":"t","partition":0}]}`, "want an offset"},
		{"POST " + path + "/offsets?offset=0", "", "parameter"},
		{"POST " + path + "/positions/end", `{"partitions":` + first + `}`, "takes no offset"},
		{"POST " + path + "/positions", `{"offsets":[{"topic":"t","partition":0,"offset":0,"timestamp":1}]}`, "timestamp"},
		{"POST " + path + "/subscription", `{"topics":["t"],"partitions":[0]}`, "partitions"},
		{"DELETE " + path + "/subscription", `{"topics":["other"]}`, "topics"},
		{"GET " + path + "/records?isolation.level=read_committed", "", "isolation.level"},
		{"GET " + path + "/records?count=1;timeout=1", "", "query"},
		{"GET " + path + "/records", `{"count":1}`, "count"},
		{"GET /topics/t/partitions/0/records?offset=0&offset=1", "", "repeated"},
		{"GET /topics/t/partitions/0/offsets?timestamp=1", "", "timestamp"},
		{"POST /consumers/g", `{"enable.auto.commit":false}`, "auto.commit.enable"},
		{"POST /topics/t?partition=1", `{` + records + `}`, "parameter"},
		{"POST /topics/t", `{"partition":1,` + records + `}`, "unknown"},
		{"POST /topics/t", `{` + records + `,` + records + `}`, "repeated"},
		{"POST /topics/t", `{"value_schema_id":1,` + records + `}`, "has no schema"},
		{"POST /topics/t", `{"records":[{"value":1,"value":null}]}`, "repeated"},
		{"POST /topics/t", `{"records":[{"headers":[{"key":"k","val":"YQ=="}]}]}`, "headers"},
		{"POST /topics/t/partitions/0", `{"records":[{"partition":1}]}`, "not that of the path"},
	} {
		p.Want(c.call, c.body, "4", c.want)
	}
	p.As("avro").Want("POST /topics/t", `{"value_schema":"\"int\"","value_schema_id":1,`+records+`}`, "422", "either")

	p.Want("POST "+path+"/offsets", `{"offsets":[]}`, "200")
	p.Want("GET "+path+"/offsets", "", `200 {"offsets":[]}`)
	p.Want("POST "+path+"/offsets?async=true", `{"partitions":`+first+`}`, "200")
	p.Want("GET "+path+"/offsets", "", `200 {"offsets":[{"topic":"t","partition":0,"offset":1,"metadata":""}]}`)
}
