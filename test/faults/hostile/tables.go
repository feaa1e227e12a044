package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
)

const (
	// writerPrefix begins the topics and namespaces to which the attacker has all rights.
	writerPrefix = "w."
	// victimTopic has a table. The attacker may read and write it, but not delete it.
	victimTopic = "sales"

	bucketRoot = "s3://tidewater/"
	// tableWait is how long a record may take to reach its table.
	tableWait = 20 * time.Second
)

// object is a JSON object.
type object = map[string]any

// metadata are the parts of a table's metadata that the attacks and the checks need.
type metadata struct {
	UUID       string            `json:"table-uuid"`
	Location   string            `json:"location"`
	Sequence   int64             `json:"last-sequence-number"`
	Current    int64             `json:"current-snapshot-id"`
	Properties map[string]string `json:"properties"`
	Snapshots  []struct {
		ID   int64  `json:"snapshot-id"`
		List string `json:"manifest-list"`
	} `json:"snapshots"`
}

// list returns the manifest list of the current snapshot, "" if there is none.
func (m *metadata) list() string {
	for _, s := range m.Snapshots {
		if s.ID == m.Current {
			return s.List
		}
	}
	return ""
}

func tableConfigs() map[string]*string {
	return map[string]*string{"remote.storage.enable": new("true"), "tidewater.iceberg.mode": new("key_value"), "tidewater.iceberg.delete": new("true")}
}

// tablePath is where the catalog has the table of a topic.
func tablePath(namespace, topic string) string {
	return "/v1/namespaces/" + strings.ReplaceAll(namespace, ".", "%1F") + "/tables/" + strings.ReplaceAll(topic, ".", "_")
}

func (a *addresses) bucket() (objstore.Store, error) {
	cfg, err := objstore.Parse(launch.BucketURL(a.S3, ""))
	if err != nil {
		return nil, err
	}
	cfg.AccessKey, cfg.SecretKey = launch.AccessKey, launch.SecretKey
	return objstore.Open(cfg)
}

// askCatalog sends a request as a user, and decodes the answer into answer unless that is nil.
func (a *addresses) askCatalog(ctx context.Context, user, method, path string, body, answer any) error {
	var text []byte
	if body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+a.Catalog+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.SetBasicAuth(user, password(user))
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if text, err = io.ReadAll(resp.Body); resp.StatusCode/100 != 2 {
		return errors.Join(fmt.Errorf("%s: %s: %.500s", path, resp.Status, text), err)
	}
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

func (a *addresses) load(ctx context.Context, user, table string) (*metadata, error) {
	var answer struct{ Metadata metadata }
	return &answer.Metadata, a.askCatalog(ctx, user, http.MethodGet, table, nil, &answer)
}

// fill produces a record, and returns the topic's table when that has a new snapshot.
func (a *addresses) fill(ctx context.Context, client *kgo.Client, user, topic, table string) (*metadata, error) {
	ctx, cancel := context.WithTimeout(ctx, tableWait)
	defer cancel()
	before, _ := a.load(ctx, user, table) // a new topic may have no table yet
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("row")}).FirstErr(); err != nil {
		return nil, fmt.Errorf("produce to %s: %w", topic, err)
	}
	for {
		m, err := a.load(ctx, user, table)
		if err == nil && m.Sequence > before.Sequence {
			return m, nil
		}
		if _ = loop.Sleep(ctx, 200*time.Millisecond); ctx.Err() != nil {
			return nil, errors.Join(fmt.Errorf("a record of %s is not in its table after %s", topic, tableWait), err)
		}
	}
}

// victimState fills the victim's table, and returns its uuid and the keys of its data files.
func (t *target) victimState(ctx context.Context, client *kgo.Client) (id string, files map[string]bool, _ error) {
	m, err := t.fill(ctx, client, admin, victimTopic, tablePath("topics", victimTopic))
	if err != nil {
		return "", nil, err
	}
	store, err := t.bucket()
	if err != nil {
		return "", nil, err
	}
	page, err := store.List(ctx, strings.TrimPrefix(m.Location, bucketRoot)+"/data/", "", 1000)
	files = map[string]bool{}
	for _, o := range page.Objects {
		files[o.Key] = true
	}
	return m.UUID, files, err
}

// checkTables returns an error unless the tables of others are as the attack found them: the
// victim's has its files and takes rows, a new topic gets a table, and namespaces can be listed.
func (t *target) checkTables(ctx context.Context) error {
	client, err := t.client(admin)
	if err != nil {
		return err
	}
	defer client.Close()
	id, files, err := t.victimState(ctx, client)
	if err != nil {
		return err
	}
	if id != t.victimID {
		return fmt.Errorf("the table of %s was dropped", victimTopic)
	}
	for key := range t.victimFiles {
		if !files[key] {
			return fmt.Errorf("the data file %s was deleted", key)
		}
	}
	const topic = "later"
	if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, tableConfigs(), topic); err != nil {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	_, err = t.fill(ctx, client, admin, topic, tablePath("topics", topic))
	return errors.Join(err, t.askCatalog(ctx, admin, http.MethodGet, "/v1/namespaces", nil, nil))
}
