// Schema writes and reads one Avro record.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

const schema = `{"type": "record", "name": "Payment", "fields": [{"name": "amount", "type": "double"}]}`

type payment struct {
	Amount float64 `avro:"amount"`
}

func main() {
	ctx := context.Background()
	brokers := strings.Split(cmp.Or(os.Getenv("BROKERS"), "127.0.0.1:9092"), ",")
	client := must(kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation()))
	defer client.Close()
	registry := must(sr.NewClient(sr.URLs(cmp.Or(os.Getenv("REGISTRY"), "http://127.0.0.1:8081"))))

	// Each value begins with the id of its schema.
	var header sr.ConfluentHeader
	id := must(registry.CreateSchema(ctx, "payments-value", sr.Schema{Schema: schema})).ID
	value := must(header.AppendEncode(nil, id, nil))
	value = must(must(avro.Parse(schema)).AppendEncode(value, &payment{Amount: 45.5}))
	must(client.ProduceSync(ctx, &kgo.Record{Topic: "payments", Value: value}).First())

	client.AddConsumeTopics("payments")
	fetches := client.PollRecords(ctx, 1)
	id, body, err := header.DecodeID(must(fetches.Records(), fetches.Err())[0].Value)
	if err != nil {
		log.Fatal(err)
	}
	written := must(avro.Parse(must(registry.SchemaByID(ctx, id)).Schema))
	var p payment
	must(written.Decode(body, &p))
	fmt.Println("decoded amount", p.Amount)
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
