package cluster

import (
	"testing"

	"tidewater/broker/log/multiraft"
)

// Three brokers have any mix of troubles, and each leader of the controller hands it over as long
// as it has a reason. The leadership comes to rest after a few transfers, on a broker without
// trouble if there is one.
func TestTroubledBrokersDoNotPassTheControllerAround(t *testing.T) {
	v := viewOf("a", "b", "c")
	var m Members
	for _, b := range v.Brokers() {
		m.Voters = append(m.Voters, b.Controller)
		m.Replicas = append(m.Replicas, multiraft.Member{Replica: b.Controller, Voter: true, Active: true, Match: 10})
	}
	all := []leaderHealth{{}, {full: true}, {cutOff: true}, {full: true, cutOff: true}}
	for mix := range len(all) * len(all) * len(all) {
		troubles := map[int32]leaderHealth{}
		free := false
		for i, b := range v.Brokers() {
			troubles[b.ID] = all[mix>>(2*i)%len(all)]
			free = free || troubles[b.ID] == leaderHealth{}
		}
		of := func(node int32) leaderHealth { return troubles[node] }
		for _, first := range v.Brokers() {
			leader := first.ID
			for transfers := 0; ; transfers++ {
				to := controllerHeir(v, m, of(leader), of)
				if to == 0 {
					break
				}
				if transfers == 3 {
					t.Fatalf("the controller has no rest: %+v", troubles)
				}
				for _, b := range v.Brokers() {
					if b.Controller == to {
						leader = b.ID
					}
				}
			}
			if free && of(leader) != (leaderHealth{}) {
				t.Errorf("from broker %d the controller came to broker %d: %+v", first.ID, leader, troubles)
			}
		}
	}
}
