package cluster

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/security/auth"
	"tidewater/security/quota"
)

// samples is one command of each kind.
func samples() map[string]Command {
	id := record.TopicID{0xaa, 0xbb}
	return map[string]Command{
		"bootstrap": &Bootstrap{Identity: Identity{[16]byte{1, 2}, 3}, FeatureLevel: 1, Restoring: true,
			Founders: []Member{{Node: 2, Replica: 1, Disk: [16]byte{5}, Addr: "h:33145"}}},
		"register-broker": &RegisterBroker{Registration: Registration{ID: 1, Boot: [16]byte{9}, Rack: "r1",
			Listeners: []Listener{{"kafka", "h", 9092}}, Disk: [16]byte{5}, RPCAddr: "h:33145", Session: 3, FeatureMin: 1, FeatureMax: 2},
			ReplaceDisk: true},
		"create-topic": &CreateTopic{ID: id, Name: "t", Internal: true, CreatedMs: 1000,
			Assignment: [][]int32{{1, 2}, {2}}, Configs: map[string]string{"b": "2", "a": "1"}},
		"delete-topic": &DeleteTopic{Deletion{Topic: id, Name: "t", DeletedMs: 5, Partitions: 2, KeepObjects: true,
			Tiered: true, Namespace: "n"}},
		"create-partitions":     &CreatePartitions{Topic: id, From: 2, Assignment: [][]int32{{1}}},
		"set-topic-configs":     &SetTopicConfigs{Topic: id, Expected: 4, Props: map[string]string{"a": ""}},
		"allocate-producer-ids": &AllocateProducerIDs{Count: 1000},
		"set-broker-configs":    &SetBrokerConfigs{Node: ClusterDefault, Expected: 1, Props: map[string]string{"k": "v"}},
		"report-leaders":        &ReportLeaders{[]LeaderReport{{record.PartitionID{Topic: id, Partition: 1}, 2, 7}}},
		"restore": &Restore{Topics: []*Topic{sampleTopic()}, Deletions: []*Deletion{{Topic: id}},
			KeptTables: []*KeptTable{{Topic: id, Name: "t", Namespace: "n"}}, ClusterConfigs: map[string]string{"k": "v"},
			ProducerIDFloor: 6, ReplicaIDFloor: 8, Final: true},
		"forget-deletions":  &ForgetDeletions{[]record.TopicID{id}},
		"forget-kept-table": &ForgetKeptTable{id},
		"register-broker-build": &RegisterBroker{Registration: Registration{ID: 1, Boot: [16]byte{9}, Disk: [16]byte{5}, Session: 3,
			FeatureMin: 1, FeatureMax: 2, Build: "v1.2"}},
		"set-feature-level": &SetFeatureLevel{2},
		"set-liveness":      &SetLiveness{NowMs: 7, Offline: []int32{2}, Online: []int32{1, 3}},
		"move-partitions": &MovePartitions{NowMs: 9, Ops: []MoveOp{{Partition: record.PartitionID{Topic: id, Partition: 1}, Expected: []uint64{4, 5},
			Target: []int32{1, 2}}, {Partition: record.PartitionID{Topic: id}}}},
		"step-move":                 &StepMove{Partition: record.PartitionID{Topic: id}, Adding: []uint64{6}, Removing: []uint64{4}, Done: true},
		"set-broker-mode":           &SetBrokerMode{Node: 2, Maintenance: true},
		"set-broker-mode-keep":      &SetBrokerMode{Node: 2, Maintenance: true, KeepDraining: true},
		"set-broker-mode-counts-on": &SetBrokerMode{Node: 2, Maintenance: true, KeepDraining: true, CountsOn: []int32{1, 3}},
		"unregister-broker":         &UnregisterBroker{Node: 2},
		"recover": &Recover{Node: 1, Controller: 9, Lost: []LostBroker{{Node: 2, Disk: [16]byte{5}}},
			Partitions:     []RecoveredReplica{{Partition: record.PartitionID{Topic: id}, From: 4, To: 8}},
			ReplicaIDFloor: 10, ControllerIDFloor: 11, ProducerIDFloor: 12},
		"recover-cut": &Recover{Node: 1,
			Partitions: []RecoveredReplica{{Partition: record.PartitionID{Topic: id}, From: 4, To: 8, Cut: LogCut{Epoch: 65, End: 100}}}},
		"alter-credentials": &AlterCredentials{Set: []*UserCredential{sampleCredential()}, Remove: []*UserCredential{{User: "bob",
			Credential: auth.Credential{Mechanism: auth.ScramSHA512, Salt: []byte{}, StoredKey: []byte{}, ServerKey: []byte{}}}}},
		"alter-acls": &AlterACLs{Add: []auth.ACL{sampleACL()}, Remove: []auth.ACL{{Resource: auth.Cluster, Pattern: auth.Literal, Name: auth.ClusterName,
			Principal: "User:*", Host: "10.0.0.1", Operation: auth.Alter, Permission: auth.Deny}}},
		"alter-quotas": &AlterQuotas{[]QuotaChange{sampleQuota(), {Entity: quota.Entity{IP: quota.Name{Match: quota.Default}},
			Limits: []QuotaLimit{{Kind: quota.Connections}}}}},
		"set-delegation":       &SetDelegation{Token: sampleDelegation(), WasMs: 4, OverMs: 2},
		"set-resource-configs": &SetResourceConfigs{sampleResource()},
		"restore-cuts": &Restore{Topics: []*Topic{{ID: id, Name: "t",
			Partitions: []Partition{{Leader: NoLeader, LeaderEpoch: 1004}, {Leader: NoLeader, LeaderEpoch: 1005,
				Cuts: []LogCut{{Epoch: 1001, End: 50}, {Epoch: 1005, End: 100}}}}}}},
		"create-secret":  &CreateSecret{bytes.Repeat([]byte{0xab}, clusterSecretBytes)},
		"rotate-secret":  &RotateSecret{bytes.Repeat([]byte{0xcd}, clusterSecretBytes)},
		"restore-secret": &Restore{Secret: bytes.Repeat([]byte{0xab}, clusterSecretBytes)},
		"mount-topic": &MountTopic{CreateTopic: CreateTopic{ID: id, Name: "t", CreatedMs: 4,
			Assignment: [][]int32{{1, 2}}, Configs: map[string]string{"a": "b"}}},
		"close-topic":              &CloseTopic{Topic: id, Open: true},
		"release-topic":            &ReleaseTopic{Deletion: Deletion{Topic: id, Partitions: 3, KeepObjects: true}, ClosedAt: 9, ConfigVersion: 2},
		"register-broker-defaults": &RegisterBroker{Registration: Registration{ID: 1, Defaults: map[string]string{"k": "v"}}},

		"set-link": &SetLink{Link{Name: "old", Revision: 7, Source: []string{"k:1"}, SourceCluster: "c", Keys: "e", Registry: "r",
			Topics: []string{"t"}, Prefixes: []string{"p"}, Exclude: []string{"x"}, Deleted: []string{"d"}, Tiered: true, Table: true,
			Configs: map[string]string{"k": "v"}, ACLs: true, BytesPerSecond: 9, Paused: true, Cause: "w"}},
		"copy-acls":   &CopyACLs{"old", AlterACLs{Add: []auth.ACL{sampleACL()}, Remove: []auth.ACL{sampleACL()}}},
		"delete-link": &DeleteLink{"old", 7},
		"create-mirror": &CreateMirror{CreateTopic{ID: id, Name: "t"},
			Mirror{Topic: id, Name: "t", Link: "old", SourceID: id, State: Mirroring, Copied: map[string]string{"k": "v"}}, 7},
		"set-mirrors": &SetMirrors{[]Mirror{{Topic: id, Revision: 7, State: MirrorCuttingOver, Cause: "w", GapsBelow: []record.Offset{3},
			GapAcceptedMs: 4, Switch: &Switch{ID: 1, Step: "block", DeadlineMs: 5}, Ends: []record.Offset{8},
			Block: &SourceBlock{Before: map[string]string{"k": "v"}, SinceMs: 6}}}, &SetTopicConfigs{Topic: id, Expected: 2}},

		"restore-goals":     &Restore{EpochFloor: 2030, Goals: []Goal{{id, 3}}},
		"set-goals":         &SetGoals{[]Goal{{id, 3}, {}}},
		"set-transform":     &SetTransform{Expected: 6, Transform: sampleTransform()},
		"delete-transform":  &DeleteTransform{Name: "mask", Expected: 7},
		"forget-mount":      &ForgetMount{Topic: id},
		"restore-resources": &Restore{Resources: []ResourceConfig{sampleResource()}},
		"restore-quotas":    &Restore{Quotas: []QuotaChange{sampleQuota()}},
		"restore-users":     &Restore{Credentials: []*UserCredential{sampleCredential()}, ACLs: []auth.ACL{sampleACL()}},
	}
}

func sampleCredential() *UserCredential {
	return &UserCredential{User: "alice", Credential: auth.Credential{Mechanism: auth.ScramSHA256,
		Iterations: 4096, Salt: []byte{1}, StoredKey: []byte{2}, ServerKey: []byte{3}}}
}

func sampleACL() auth.ACL {
	return auth.ACL{Resource: auth.Topic, Pattern: auth.Prefixed, Name: "t", Principal: "User:alice", Host: "*", Operation: auth.Read, Permission: auth.Allow}
}

func sampleQuota() QuotaChange {
	return QuotaChange{Entity: quota.Entity{User: quota.Named("alice"), ClientID: quota.Name{Match: quota.Default}},
		Limits: []QuotaLimit{{quota.ProducerBytes, 1 << 20}, {quota.RequestTime, 12.5}}}
}

func sampleResource() ResourceConfig {
	return ResourceConfig{Resource{Group, "g"}, 7, map[string]string{"consumer.session.timeout.ms": "50000"}}
}

func sampleDelegation() *auth.Delegation {
	return auth.Delegation{ID: "id", Owner: "User:alice", Requester: "User:bob", Renewers: []auth.Principal{"User:carol"},
		IssuedMs: 3, ExpiresMs: 5, EndsMs: 7}.WithSecret([]byte{9, 8})
}

func sampleTransform() *Transform {
	return &Transform{Name: "mask", Revision: 7, Version: 2, DeployedMs: 5, CodeOffset: 3, Digest: "\x01\x02", Language: "wasm",
		Env: map[string]string{"K": "v"}, MemoryBytes: 1 << 26, ProcessBytes: 1 << 27,
		Input: TopicRef{record.TopicID{7}, "in"}, Outputs: []TopicRef{{record.TopicID{8}, "out"}},
		DeadLetter: TopicRef{record.TopicID{9}, "bad"}, Run: 11, Partitions: 4, State: TransformStopped, Cause: "c", Detail: "d",
		User: auth.Client{Principal: "User:alice", Host: "10.0.0.1", Groups: []string{"g"}, ByPassword: true}}
}

func sampleTopic() *Topic {
	return &Topic{ID: record.TopicID{7}, Name: "t.x", CreatedMs: 4, ConfigVersion: 2, Configs: map[string]string{"a": "b"},
		Partitions: []Partition{{Replicas: []Replica{{Node: 1, ID: 10}, {Node: 2, ID: 11}}, Leader: 2, LeaderEpoch: 3}, {Leader: NoLeader, LeaderEpoch: -1},
			{Replicas: []Replica{{Node: 3, ID: 14}, {Node: 1, ID: 12}}, Leader: 1, LeaderEpoch: 2, Moved: true, Move: &Move{Adding: []uint64{14},
				Removing: []uint64{12}, Before: []uint64{12}, Joining: true, StartedMs: 7}}}}
}

func sampleView() *View {
	v := emptyView()
	v.identity, v.applied, v.term, v.featureLevel = Identity{[16]byte{1}, 2}, 30, 4, 1
	v.nextProducerID, v.nextReplicaID, v.nextControllerID = 5000, 12, 3
	t := sampleTopic()
	v.topics[t.ID], v.names[t.Name] = t, t
	v.brokers[1] = &Broker{ID: 1, Boot: [16]byte{9}, BootCount: 3, Listeners: []Listener{{"kafka", "h", 9092}}, Disk: [16]byte{5},
		RPCAddr: "h:33145", Session: 4, Controller: 2, ReplicaFloor: 6, FeatureMin: 1, FeatureMax: 2, Offline: true, OfflineSinceMs: 8, Maintenance: true}
	v.brokers[2] = &Broker{ID: 2, BootCount: 1, Controller: 3, FeatureMin: 1, FeatureMax: 2, Build: "v1.2"}
	v.sessions[1] = &session{Number: 4, Top: 2, Done: [sessionWindow / 64]uint64{6}}
	v.deletions[record.TopicID{8}] = &Deletion{Topic: record.TopicID{8}, Name: "gone", Partitions: 1}
	v.keptTables[record.TopicID{8}] = &KeptTable{Topic: record.TopicID{8}, Name: "gone", Namespace: "topics"}
	v.brokerConfigs[ClusterDefault] = &brokerConfig{map[string]string{"log.retention.ms": "1"}, 1}
	v.credentials[credentialKey("alice", auth.ScramSHA256)] = sampleCredential()
	v.acls[aclKey(sampleACL())] = sampleACL()
	v.quotas[sampleQuota().Entity] = quota.Limits{quota.ProducerBytes: 1 << 20, quota.RequestTime: 12.5}
	v.resources[sampleResource().Resource] = sampleResource()
	v.mounts[t.ID] = &Mount{Topic: t.ID, FromBucket: 2, ClosedAt: 9, Released: t}
	v.goals[t.ID], v.epochFloor = 3, 2030
	v.brokers[3] = &Broker{ID: 3, Defaults: map[string]string{"k": "v"}}
	v.transforms["mask"] = sampleTransform()
	v.delegations["id"] = sampleDelegation()
	v.secret = bytes.Repeat([]byte{0xab}, clusterSecretBytes)
	return &v
}

// The bytes of every format are what docs/formats says, for good.
func TestGoldenBytes(t *testing.T) {
	datadriven.RunTest(t, "testdata/formats", func(t *testing.T, d *datadriven.TestData) string {
		switch d.Cmd {
		case "command":
			cmd := samples()[d.CmdArgs[0].Key]
			b := EncodeCommand(nil, RequestID{Node: 1, Session: 2, Seq: 3}, cmd)
			if _, _, err := DecodeCommand(b); err != nil {
				t.Error(err)
			}
			return hex.EncodeToString(b) + "\n"
		case "entities":
			var out strings.Builder
			v := sampleView()
			for _, k := range v.keys() {
				fmt.Fprintf(&out, "%x = %x\n", k, v.stored(k))
			}
			return out.String()
		case "metadata":
			return hex.Dump(sampleView().Export(ExportOptions{Keys: testKeys(t), LoginRequired: true}))
		}
		d.Fatalf(t, "unknown command %s", d.Cmd)
		return ""
	})
	script, err := os.ReadFile("testdata/formats")
	if err != nil {
		t.Fatal(err)
	}
	for name := range samples() {
		if !strings.Contains(string(script), "command "+name+"\n") {
			t.Errorf("no golden bytes for %s", name)
		}
	}
}

// Unknown versions, kinds and damaged bytes are refused by name.
func TestRefusedByName(t *testing.T) {
	good := EncodeCommand(nil, RequestID{}, &AllocateProducerIDs{Count: 1})
	for name, change := range map[string]func([]byte) []byte{
		"newer version": func(b []byte) []byte { b[1], b[2] = formatVersion+1, formatVersion+1; return b },
		"kind": func(b []byte) []byte {
			return append(b[:3], marshal(envelope{Kind: 99, Command: marshal(struct{}{})})...)
		},
		"magic":         func(b []byte) []byte { b[0] = 0; return b },
		"cut":           func(b []byte) []byte { return b[:len(b)-1] },
		"after the end": func(b []byte) []byte { return append(b, 0) },
	} {
		if _, _, err := DecodeCommand(change(bytes.Clone(good))); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	// A newer writer that older readers may read is read.
	if _, _, err := DecodeCommand(append([]byte{commandMagic, 8, formatVersion}, good[3:]...)); err != nil {
		t.Errorf("version 8 for readers of this version: %v", err)
	}
	blob := sampleView().EncodeWithSecrets()
	for i := range blob {
		broken := bytes.Clone(blob)
		broken[i] ^= 0x40
		if _, err := DecodeView(broken); !errors.Is(err, ErrFormat) {
			t.Errorf("byte %d flipped: got %v", i, err)
		}
	}
}

func FuzzDecodeCommand(f *testing.F) {
	for _, cmd := range samples() {
		f.Add(EncodeCommand(nil, RequestID{}, cmd))
		f.Add(EncodeCommand(nil, RequestID{Node: 1, Session: 2, Seq: 3}, cmd))
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, b []byte) {
		id, cmd, err := DecodeCommand(b)
		if err != nil {
			if !errors.Is(err, ErrFormat) {
				t.Fatalf("error is not ErrFormat: %v", err)
			}
			return
		}
		again := EncodeCommand(nil, id, cmd)
		if _, twice, err := DecodeCommand(again); err != nil || !bytes.Equal(EncodeCommand(nil, id, twice), again) {
			t.Fatalf("decoded and encoded, %v:\n%x\n%x", err, b, again)
		}
		_, _ = stateOf(emptyView()).Apply(1, 1, id, cmd) // must not panic, whatever it says
	}))
}

func FuzzDecodeView(f *testing.F) {
	f.Add(sampleView().EncodeWithSecrets())
	e := emptyView()
	f.Add(e.EncodeWithSecrets())
	f.Fuzz(testalloc.Bounded(func(t *testing.T, b []byte) {
		v, err := DecodeView(b)
		if err != nil {
			if !errors.Is(err, ErrFormat) {
				t.Fatalf("error is not ErrFormat: %v", err)
			}
			return
		}
		again := v.EncodeWithSecrets()
		if twice, err := DecodeView(again); err != nil || !bytes.Equal(twice.EncodeWithSecrets(), again) {
			t.Fatalf("decoded and encoded differ: %v", err)
		}
	}))
}

func FuzzLoadEntity(f *testing.F) {
	v := sampleView()
	for _, k := range v.keys() {
		f.Add(k, v.stored(k))
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, key string, value []byte) {
		v := emptyView()
		if v.load(key, value) == nil && !bytes.Equal(v.stored(key), value) {
			t.Fatalf("key %q: decoded and encoded differ", key)
		}
	}))
}
