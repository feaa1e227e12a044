package verify

import (
	"os"
	"testing"

	"tidewater/iceberg/mode"
	"tidewater/iceberg/worker"
	"tidewater/internal/topicconfig"
)

func TestMain(m *testing.M) {
	worker.Main()
	os.Exit(m.Run())
}

var workers = worker.NewPool(worker.Config{})

// useWorkers has later committers translate and merge in other processes, as those of a broker do.
func (d *database) useWorkers() {
	d.topic.Executor = &worker.Table{Pool: workers, Schemas: d.topic.Upsert.(mode.Debezium).Schemas, Urgent: func() bool { return true },
		Settings: topicconfig.Iceberg{Mode: topicconfig.ModeAuto, Registry: true, Upsert: topicconfig.UpsertDebezium}}
}
