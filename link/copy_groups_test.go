package link

import (
	"context"
	"reflect"
	"testing"

	"tidewater/broker/coordinator/group"
	"tidewater/broker/peer/rpc"
	"tidewater/link/groups"
)

// Brokers of different versions exchange these bytes (docs/formats/rpc.md).
func TestGroupsCallKeepsItsBytes(t *testing.T) {
	const request = `{"link":"old","applied":7,"partitions":{"3":true},"release":{"t":true},"list":{"u":true}}`
	const answer = `{"both_sides":["a"],"ahead":["b"],"refused":["c"],"own":{"g":[` +
		`{"Topic":"u","Partition":1,"Offset":2,"Metadata":"m","TimeMs":0,"Epoch":0,"TopicID":[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0]}]}}`
	method, handle := rpc.LinkGroups.Answer(rpc.JSON(func(_ context.Context, got groupsRequest) (groups.Report, error) {
		if !reflect.DeepEqual(got, groupsRequest{"old", 7, map[int32]bool{3: true}, map[string]bool{"t": true}, map[string]bool{"u": true}, nil}) {
			t.Errorf("the request is read as %+v", got)
		}
		return groups.Report{BothSides: []string{"a"}, Ahead: []string{"b"}, Refused: []string{"c"},
			Own: map[string][]group.Commit{"g": {{Topic: "u", Partition: 1, Offset: 2, Metadata: "m"}}}}, nil
	}))
	if got, err := handle(t.Context(), 1, []byte(request)); method != 0x79 || string(got) != answer {
		t.Errorf("method %x answers %s, %v", method, got, err)
	}
}
