package kafkaconfig

import (
	"math"
	"sync"

	"tidewater/internal/topicconfig"
)

// The properties of Uploads.
const (
	UploadRate   = "remote.log.manager.copy.max.bytes.per.second"
	UploadPaused = "tidewater.upload.paused"
)

// Uploads are the properties that control a broker's uploads to the bucket. They can be set at its
// start, and while it runs for one broker or as the default of all.
func Uploads() Table { return uploads() }

var uploads = sync.OnceValue(func() Table {
	return table(
		number(topicconfig.Long, 1, math.MaxInt64).named(UploadRate, "9223372036854775807",
			"How many bytes of records a broker uploads per second, on average. The first 8 MiB/s of tail objects do not count."),
		boolean().named(UploadPaused, "false", "Whether the broker uploads no records. They stay on its disks, "+
			"and restores, read replicas and tables lack them until uploads resume."),
	)
})

// UploadFaults says what is wrong with the values of Uploads.
func UploadFaults(props map[string]string) []topicconfig.Fault {
	return uploads().faults(uploads().own(props))
}

// UploadText returns the value of a property of Uploads. The last of the layers that sets it wins.
func UploadText(name string, layers ...map[string]string) string {
	d := uploads().must(name)
	text := d.Default
	for _, props := range layers {
		if _, set := props[name]; set {
			text = d.text(props)
		}
	}
	return text
}

// UploadLimits returns the values of UploadPaused and UploadRate, as UploadText finds them.
func UploadLimits(layers ...map[string]string) (paused bool, bytesPerSecond int64) {
	return topicconfig.BoolText(UploadText(UploadPaused, layers...)) == "true", parse(UploadText(UploadRate, layers...))
}
