package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/bucket/moving"
	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/drill"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
	"tidewater/tiering/move"
	"tidewater/tiering/restore"
)

// togetherActions are the steps of TestFeaturesTogether. Each returns false, and does nothing, if
// the model has nothing for it. A step that is listed twice is twice as likely.
var togetherActions = []func(*together) bool{
	(*together).createTopic, (*together).createTopic, (*together).produce, (*together).produce, (*together).register,
	(*together).deleteTopic, (*together).switchTiering, (*together).expire, (*together).compact,
	(*together).tag, (*together).deleteRows, (*together).rollBack, (*together).expireSnapshots,
	(*together).produceLetter, (*together).replay, (*together).changeViews, (*together).changeViews, (*together).changeViews,
	(*together).kill, (*together).restore, (*together).restoreAt, (*together).restoreAt, (*together).promote, (*together).promote,
	(*together).restoreTopic, (*together).remount, (*together).moveBucket, (*together).drill, (*together).switchMask,
	(*together).produceLarge, (*together).produceLarge, (*together).deployTransform, (*together).deployTransform,
	(*together).interruptTransform, (*together).interruptTransform, (*together).produceOverHTTP, (*together).consumeOverHTTP,
	(*together).rejectRecords, (*together).rejectRecords, (*together).rejectRecords, (*together).changeLink,
}

// ownCatalogActions are further steps of the seeds that have no other catalogs.
var ownCatalogActions = []func(*together) bool{(*together).rebuildTable, (*together).rebuildTable, (*together).dropTables}

func anyTopic(*topicModel) bool     { return true }
func isTiered(t *topicModel) bool   { return t.tiered }
func hasRows(t *topicModel) bool    { return len(t.rows) > 0 && !isExternal(t) }
func hasNoTable(t *topicModel) bool { return t.namespace == "" }

func (r *together) yes() string   { return oneOf(r, "true", "True", " TRUE ") }
func keyOf(offset int) string     { return fmt.Sprint("key ", offset%4) }
func marker(t *topicModel) string { return "<" + t.id.String() + ">" }

// newName returns a legal but odd name for a topic.
func (r *together) newName() string {
	name := r.name(oneOf(r, "t", "a.B-c_", "-", "__own", "..."))
	return name + strings.Repeat("x", oneOf(r, 0, 0, 249-len(name)))
}

func (r *together) createTopic() bool {
	if len(r.topics) >= 4 {
		return false
	}
	r.create(r.newName())
	return true
}

// create creates a topic with some records.
func (r *together) create(name string) {
	r.createWithTable(name, oneOf(r, "", "", "topics", autoNamespace))
}

// createWithTable is create with the namespace of the table, which is empty for none.
func (r *together) createWithTable(name, namespace string) {
	r.createAs(name, &topicModel{namespace: namespace})
}

// createAs is create with the table that t describes.
func (r *together) createAs(name string, t *topicModel) {
	t.tiered, t.offset = true, -1
	// With the default segment.ms, the newest records are in tail objects only.
	props := map[string]string{"remote.storage.enable": r.yes(), "segment.ms": oneOf(r, "200", "604800000")}
	if t.namespace != "" {
		maps.Copy(props, map[string]string{"tidewater.iceberg.mode": "key_value", "tidewater.iceberg.namespace": t.namespace,
			"tidewater.iceberg.target.lag.ms": "100"})
		// These tables commit only for their readers. A further random choice would change all seeds.
		if t.namespace == "topics" {
			delete(props, "tidewater.iceberg.target.lag.ms")
		} else {
			props["tidewater.iceberg.mode"] = "auto"
		}
		if r.upserts != "" {
			props["tidewater.iceberg.upsert"], props["tidewater.iceberg.format.version"] = "key", r.upserts
		}
	}
	if t.elsewhere != "" {
		props[t.elsewhere] = catalogOf[t.elsewhere]
	}
	// One of three topics is tiered only by default. The other two have an odd spelling.
	if props["remote.storage.enable"] == "true" {
		delete(props, "remote.storage.enable")
	}
	r.say("create %s with %v", name, props)
	t.id = r.createExactly(name, props)
	r.topics[name] = t
	r.append(name, t)
}

// createExactly creates a topic with only these properties. node.topic would switch tiering off.
func (r *together) createExactly(name string, props map[string]string) record.TopicID {
	values := map[string]*string{}
	for k, v := range props {
		values[k] = &v
	}
	answer, err := r.source.admin.CreateTopic(r.t.Context(), 1, 1, values, name)
	if err != nil {
		r.t.Fatalf("create topic %s: %v: %s", name, err, answer.ErrMessage)
	}
	id := record.TopicID(answer.ID)
	r.source.leaderOf(record.PartitionID{Topic: id})
	return id
}

func (r *together) produce() bool {
	name, t := r.pick(anyTopic)
	if t != nil {
		r.say("produce to %s", name)
		r.append(name, t)
	}
	return t != nil
}

// produceLarge produces batches that stay in the journal's shared files. They are also more than a
// tail object takes, so the partition is busy for a moment.
func (r *together) produceLarge() bool {
	// Each comparison reads all records, so a topic gets such batches only once.
	name, t := r.pick(func(t *topicModel) bool { return len(t.values) < largeRecords })
	if t == nil {
		return false
	}
	r.say("produce large batches to %s", name)
	r.appendRecords(name, t, largeRecords, largeRecordBytes, r.send)
	r.eventually("the source has a shared file", func() error { return unless(r.source.hasSharedFile(), "not yet") })
	return true
}

// The records of produceLarge fill several journal files of togetherFileBytes. Each is a batch.
const largeRecords, largeRecordBytes, togetherFileBytes = 80, 50 << 10, 1 << 20

// switchMask sets or removes a mask. While a topic has it, append sends a field that must not be
// stored.
func (r *together) switchMask() bool {
	name, t := r.pick(anyTopic)
	if t == nil {
		return false
	}
	t.masked = !t.masked
	masks := map[bool]string{true: "card: remove"}[t.masked]
	r.say("set the masks of %s to %q", name, masks)
	r.source.setProps(name, map[string]string{topicconfig.PolicyMasks: masks})
	r.append(name, t)
	return true
}

// append produces some records, and lets a group on each side read the log.
func (r *together) append(name string, t *topicModel) {
	r.appendRecords(name, t, 1+r.rng.IntN(8), 0, r.send)
}

// send produces with a new client, which has not seen another topic of this name, or other offsets.
func (r *together) send(records []*kgo.Record) { r.sendTo(r.source, records) }

func (r *together) sendTo(n *node, records []*kgo.Record) {
	k, _ := openClient(r.t, n.KafkaAddr(), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(largeRecordBytes*3/2))
	defer k.Close()
	r.must(k.ProduceSync(r.t.Context(), records...).FirstErr())
}

// newRecords makes the next records of a topic, and adds them to its model.
func (r *together) newRecords(name string, t *topicModel, count, padding int) (records []*kgo.Record) {
	for range count {
		// In mode auto, these values add columns, and the sixth makes a column of doubles take over.
		offset := len(t.values)
		text := marker(t) + r.name(" value ") + strings.Repeat(".", padding)
		value := fmt.Sprintf(`{"text": %q, "n": %v, "f%d": true}`, text, float64(offset)+float64(offset/5)/8, offset/3)
		sent := value
		if t.masked {
			sent = `{"card": "4111",` + value[1:]
		}
		records = append(records, &kgo.Record{Topic: name, Key: []byte(keyOf(offset)), Value: []byte(sent), Timestamp: time.Now().AddDate(0, 0, -30)})
		r.addValue(t, value)
	}
	return records
}

func (r *together) addValue(t *topicModel, value string) {
	offset := len(t.values)
	if t.values = append(t.values, value); t.namespace != "" {
		t.rows = append(slices.DeleteFunc(t.rows, func(old int) bool { return r.upserts != "" && keyOf(old) == keyOf(offset) }), offset)
	}
}

// appendRecords is append with the number of records, the bytes that each value has in addition,
// and the way to send them.
func (r *together) appendRecords(name string, t *topicModel, count, padding int, send func([]*kgo.Record)) {
	send(r.newRecords(name, t, count, padding))
	k, adm := openClient(r.t, r.source.KafkaAddr())
	defer k.Close()
	commit := func(adm *kadm.Client, group string, at int) {
		var offsets kadm.Offsets
		offsets.Add(kadm.Offset{Topic: name, At: int64(at), LeaderEpoch: r.source.epochOf(name, 0)})
		until(r.t, "the offset is committed", func() error { return adm.CommitAllOffsets(r.t.Context(), group, offsets) })
	}
	t.offset = len(t.values) - r.rng.IntN(2)
	commit(adm, sourceGroup, t.offset)
	if t.tiered {
		r.source.flush()
		r.eventually("the replica has the records", func() error { return r.compareLog(r.replica, name, t) })
		k, adm := openClient(r.t, r.replica.KafkaAddr())
		defer k.Close()
		commit(adm, r.replicaGroup, len(t.values))
		r.onReplica[name] = t.clone()
	}
}

func (r *together) register() bool {
	subject := r.name("s")
	r.say("register schema %s", subject)
	var answer struct{ ID int }
	until(r.t, "the registry accepts the schema", func() error {
		body := fmt.Sprintf(`{"schema":"{\"type\":\"fixed\",\"name\":\"%s\",\"size\":1}"}`, subject)
		return askRegistry(r.source, http.MethodPost, "/subjects/"+subject+"/versions", body, &answer)
	})
	if slices.Contains(r.schemaIDs, answer.ID) {
		r.t.Fatalf("schema id %d is used again", answer.ID)
	}
	r.schemas[subject], r.schemaIDs = answer.ID, append(r.schemaIDs, answer.ID)
	return true
}

func askRegistry(n *node, method, path, body string, answer any) error {
	req, err := http.NewRequestWithContext(n.t.Context(), method, "http://"+n.RegistryAddr()+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return errors.Join(unless(resp.StatusCode == http.StatusOK, resp.Status), json.NewDecoder(resp.Body).Decode(answer))
}

// deleteTopic deletes a topic, and may create it again. The replica may be down meanwhile, and
// another cluster may take over before the grace period ends.
func (r *together) deleteTopic() bool {
	name, t := r.pick(anyTopic)
	if t == nil {
		return false
	}
	then := oneOf(r, "nothing", "again", "again, unseen", "restore", "promote")
	r.say("delete %s, then %s", name, then)
	if then == "again, unseen" {
		r.replica.close()
	}
	r.source.delete(name)
	delete(r.topics, name)
	if r.grace < time.Hour {
		if r.forgetPast(t.id); !t.shared {
			r.erased = append(r.erased, marker(t))
		}
	}
	switch then {
	case "again":
		if t.elsewhere != "" { // the name is in use there
			r.createAs(name, &topicModel{namespace: t.namespace, elsewhere: t.elsewhere})
			break
		}
		r.create(name)
	case "again, unseen":
		r.topics[name] = &topicModel{id: r.source.topic(name, 1, tiered()), tiered: true, offset: -1}
		r.source.flush()
		r.replica = openNode(r.t, r.replica.cfg)
	case "restore":
		r.restore()
	case "promote":
		r.promote()
	}
	return true
}

func (r *together) switchTiering() bool {
	name, t := r.pick(func(t *topicModel) bool { return hasNoTable(t) && !t.compacted })
	if t == nil {
		return false
	}
	r.say("switch the tiering of %s from %v", name, t.tiered)
	if t.tiered = !t.tiered; t.tiered {
		r.source.setProps(name, map[string]string{"remote.storage.enable": r.yes()})
		return true
	}
	// The log gives up the records that only the bucket has.
	r.eventually("the log says where it begins on the disk", func() error {
		local, err := r.source.localStart(name, 0)
		t.start = max(t.start, int(local))
		return err
	})
	r.source.setProps(name, map[string]string{"remote.storage.enable": "False", "remote.log.delete.on.disable": r.yes()})
	r.forgetPast(t.id)
	return true
}

// expire lets retention remove all records of a topic. The restore window keeps them.
func (r *together) expire() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.tiered && !t.compacted && t.start < len(t.values) })
	if t == nil {
		return false
	}
	r.say("expire the records of %s", name)
	t.start = len(t.values)
	log := manifest.NewReader(r.source.bucket.Store(), manifest.Dir{Layout: r.source.bucket.Layout(), Topic: name, ID: r.source.idOf(name)})
	r.eventually("the bucket has all records in segments", func() error {
		if err := errors.Join(r.source.seal(), log.Load(r.t.Context())); err != nil {
			return err
		}
		return unless(int(log.Current().End) == t.start, "not yet")
	})
	r.source.setProps(name, map[string]string{"retention.ms": "3600000"})
	r.eventually("the manifest has the new log start", func() error {
		return errors.Join(log.Load(r.t.Context()), unless(int(log.Current().LogStart) == t.start, "not yet"))
	})
	r.must(r.source.topics.AlterTopicConfigs(r.t.Context(), t.id, []cluster.ConfigOp{{Kind: cluster.ConfigDelete, Name: "retention.ms"}}, false))
	r.eventually("the replicas have the old retention", func() error { return r.source.partitions.Sync(r.source.controller.View()) })
	return true
}

func (r *together) compact() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.tiered && hasNoTable(t) && !t.compacted })
	if t != nil {
		r.say("compact %s", name)
		r.source.setProps(name, map[string]string{"cleanup.policy": oneOf(r, "compact", "compact, delete")})
		t.compacted = true
		r.inPast(t.id, func(m *moment, name string) { m.topics[name].compactedLater = true })
	}
	return t != nil
}

// refusedForCompaction reports whether a restore was refused because of a compacted one among the
// topics of its time. The model cannot predict that: it depends on when compaction has run.
func (r *together) refusedForCompaction(err error, topics map[string]*topicModel) bool {
	for name, t := range topics { // the error names one
		refusal := fmt.Sprintf("topic %s cannot go back to that time: %v", name, restore.ErrCompacted)
		if (t.compacted || t.compactedLater) && err != nil && strings.Contains(err.Error(), refusal) {
			r.say("that is refused, because %s was compacted", name)
			return true
		}
	}
	return false
}

// disturb takes one of the operators' steps that keep all tiered records.
func (r *together) disturb() bool { return oneOf(r, r.kill, r.restore, r.promote, r.moveBucket)() }

// kill stops a broker without its last upload, and starts it again.
func (r *together) kill() bool {
	n := oneOf(r, &r.source, &r.replica)
	r.say("kill the broker on %s", (*n).cfg.DataDir)
	(*n).close()
	*n = openNode(r.t, (*n).cfg)
	return true
}

func (r *together) restore() bool {
	r.say("restore")
	r.source.flush()
	r.must(r.replaceSource(time.Time{}))
	return true
}

func (r *together) restoreAt() bool {
	if len(r.past) == 0 {
		return false
	}
	i := r.rng.IntN(len(r.past))
	r.say("restore to moment %d of %d", i, len(r.past))
	present := r.model
	r.model = r.past[i].clone()
	for _, t := range r.topics {
		r.rebuild(t)
	}
	err := r.replaceSource(r.past[i].at)
	if r.refusedForCompaction(err, r.past[i].topics) {
		// A refused restore fences nothing, so the old cluster goes on.
		r.source.close()
		r.model, r.source = present, openNode(r.t, r.source.cfg)
		return true
	}
	r.must(err)
	return true
}

// replaceSource restores the cluster on a new directory. The old one may still run meanwhile.
func (r *together) replaceSource(at time.Time) error {
	if oneOf(r, true, false) {
		r.source.close()
	}
	cfg := r.config(r.t.TempDir())
	report, err := Restore(r.t.Context(), cfg, takeOverAt(offline.Scope{At: at, Confirmed: true}), nil)
	if err != nil {
		return err
	}
	r.source.close()
	r.source = openNode(r.t, cfg)
	r.succeeded(report)
	return nil
}

// succeeded checks what a restore or promote says that it has lost, and removes that from the
// model.
func (r *together) succeeded(report *offline.RestoreReport) {
	// With a short grace period, tail objects outlast the mark of a deleted topic.
	unlisted := len(report.Unlisted) > 0 && r.grace == time.Hour
	if unlisted || len(report.Missing)+len(report.LeftOut)+len(report.NotUploaded)+len(report.Damaged) > 0 {
		r.t.Fatalf("the restore has lost something: %+v", report)
	}
	r.link.inherited = r.link.topic != ""
	for name, t := range r.topics { // each entry changes only itself
		if slices.Contains(report.Empty, name) == t.tiered {
			r.t.Fatalf("the restore says that these topics come back empty: %v; %s is %+v", report.Empty, name, t)
		}
		if !t.tiered {
			t.values, t.start, t.offset = nil, 0, min(t.offset, 0)
			delete(r.rejected, t.id)
		}
	}
}

// promote promotes the replica. The old source fails back and becomes the replica.
func (r *together) promote() bool {
	r.say("promote, and fail back")
	o := patient()
	for name, t := range r.topics { // the order does not matter
		if !t.tiered {
			o.WithoutTopics = append(o.WithoutTopics, name)
		}
	}
	r.source.flush()
	old := r.source
	next, report := r.replica.promote(o)
	r.source = next
	if r.succeeded(report.Restore); !report.Complete {
		r.t.Fatalf("the promote is not complete: %+v", report)
	}
	old.close()
	old.cfg.Bucket = r.bucket
	saved, err := Failback(r.t.Context(), old.cfg, slog.New(slog.DiscardHandler))
	r.must(err)
	for _, f := range saved.Files {
		if t := r.topics[f.Topic]; t == nil || t.tiered {
			r.t.Fatalf("the failback has saved %+v", f)
		}
	}
	r.startReplica(old.cfg.DataDir)
	return true
}

// restoreTopic copies a topic of a past time into the running cluster.
func (r *together) restoreTopic() bool {
	if len(r.past) == 0 || len(r.topics) >= 5 {
		return false
	}
	m := oneOf(r, r.past...)
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.topics)), func(name string) bool { return !m.topics[name].tiered })
	if len(names) == 0 {
		return false
	}
	name, as := oneOf(r, names...), r.newName()
	r.say("restore topic %s of %s as %s", name, m.at.Format(time.StampMilli), as)
	result, err := runJob(r.t, r.source.mounts, mount.Request{Action: mount.Restore, Topic: name, As: as, At: m.at})
	if r.refusedForCompaction(err, m.topics) {
		return true
	}
	r.must(err)
	if len(result.Logs[0].Missing) > 0 {
		r.t.Fatalf("the copy lacks records: %+v", result)
	}
	r.share(m.topics[name])
	r.topics[as] = m.topics[name].clone()
	r.topics[as].id = r.source.idOf(as).Topic
	r.rebuild(r.topics[as])
	return true
}

// share notes that the values of a topic are in another one, too.
func (r *together) share(t *topicModel) {
	r.inPast(t.id, func(m *moment, name string) { m.topics[name].shared = true })
	for _, now := range r.topics {
		now.shared = now.shared || now.id == t.id
	}
}

// remount unmounts a topic, and mounts it under a new name.
func (r *together) remount() bool {
	name, t := r.pick(isTiered)
	if t != nil {
		r.remountTopic(name, t)
	}
	return t != nil
}

func (r *together) remountTopic(name string, t *topicModel) {
	as := r.newName()
	r.say("unmount %s, and mount it as %s", name, as)
	r.source.mustJob(mount.Request{Action: mount.Unmount, Topic: name})
	r.source.mustJob(mount.Request{Action: mount.Mount, Topic: t.id.String(), As: as})
	// A restore to an earlier time gives the topic a new id (TestRenamedTopicComesBack).
	r.forgetPast(t.id)
	delete(r.topics, name)
	r.topics[as], t.id, t.shared = t, r.source.idOf(as).Topic, true
	r.rebuild(t)
}

func (r *together) moveBucket() bool {
	to := r.to
	if r.bucket == to {
		to = r.configIn("").Bucket
	}
	r.say("move the bucket to %s", to)
	buckets, err := OpenBuckets(r.config(""), slog.New(slog.DiscardHandler))
	r.must(err)
	_, err = buckets.Move(r.t.Context(), moving.Options{To: to, AnswerWait: patience, PauseMax: patience, Workers: 8, Progress: func(move.Progress) {}})
	r.must(err)
	r.bucket = to
	r.eventually("the replica follows the move", func() error {
		_, err := manifest.NewestIncarnation(r.t.Context(), r.replica.pinnedStore(), r.source.bucket.Layout())
		return err
	})
	return true
}

func (r *together) drill() bool {
	r.say("drill")
	report, err := Drill(r.t.Context(), r.config(""), drill.Options{Dir: r.t.TempDir(), All: true}, slog.New(slog.DiscardHandler))
	r.must(err)
	if !report.Passed {
		r.t.Fatalf("the drill fails: %+v", report.Failures)
	}
	for name, t := range r.topics {
		i := slices.IndexFunc(report.Topics, func(row *drill.Topic) bool { return row.Name == name })
		if t.tiered && (i < 0 || int(report.Topics[i].Offsets) != len(t.values)-t.start) {
			r.t.Fatalf("the drill has not restored %s: %+v", name, report)
		}
	}
	return true
}
