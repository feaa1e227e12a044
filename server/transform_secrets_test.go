package server

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
	"tidewater/transform/api"
)

// Neither the bucket nor the log has a transform's variables or the detail of its failure. A
// restore without a key loses the variables, and then the transform waits for a deploy.
func TestTransformKeepsItsSecrets(t *testing.T) {
	const marker, script = "MARKED-SECRET", `function transform(r) { throw env.KEY }`
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("in", 1, tieredOnly)
	x := transformsAt(t, n, "x")
	x.deploy(script, "", api.Deployment{Env: map[string]string{"KEY": marker}})
	sendTo(t, n.client, "in", 0, "a")
	if stopped := x.untilStopped("the code fails"); !strings.Contains(stopped.Detail, marker) || strings.Contains(n.logged.String(), marker) {
		t.Errorf("the log has the secret, or the detail lacks it: %q", stopped.Detail)
	}
	n.untilTransformInBucket()
	n.close()
	for _, object := range w.objects("") {
		if body, _ := os.ReadFile(object); bytes.Contains(body, []byte(marker)) {
			t.Errorf("%s has the secret", object)
		}
	}
	cfg, report := w.restore()
	if report.HeldTransforms["x"] != cluster.CauseEnvLost {
		t.Errorf("the restore reports %q", report.HeldTransforms)
	}
	x = transformsAt(t, openNode(t, cfg), "x")
	wantRefusal(t, second(x.try(api.Resume, "")), "again, with --env")
	x.deploy(upperScript, "", api.Deployment{})
	x.untilDone()
}

// Only administrators read code. It stays while it is in use, and for the restore window.
func TestCodeIsHiddenAndExpires(t *testing.T) {
	cfg := newSecretWorld(t).config("")
	cfg.Bucket, cfg.RestoreWindow = "", 24*time.Hour
	n, root := openNode(t, cfg), loginAs("admin", "admin's")
	n.client, n.admin = openClient(t, n.KafkaAddr(), root...)
	n.topic("in", 1, nil)
	everything := kadm.NewACLs().Topics("*").ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:ada").Operations(kadm.OpAll)
	if _, err := n.admin.CreateACLs(t.Context(), everything); err != nil {
		t.Fatal(err)
	}
	z, ada := n.authenticator.Authorizer(), &auth.Client{Principal: "User:ada"}
	if !z.Allows(z.Rules(), ada, auth.Read, auth.Topic, "in") || z.Allows(z.Rules(), ada, auth.Read, auth.Topic, cluster.TransformCodeTopic) {
		t.Error("an ACL for all topics must open all but that of the code")
	}

	x := transformsAt(t, n, "x", root...)
	x.deploy(pickyScript, "", api.Deployment{})
	x.deploy(upperScript, "", api.Deployment{})
	var starts []int64
	for _, hours := range []time.Duration{0, 1, 20, 30, 60, 90} {
		if err := n.transforms.ExpireCode(t.Context(), time.Now().Add(hours*time.Hour)); err != nil {
			t.Fatal(err)
		}
		listed, _ := n.admin.ListStartOffsets(t.Context(), cluster.TransformCodeTopic)
		starts = append(starts, listed[cluster.TransformCodeTopic][0].Offset)
	}
	if script := x.do(api.Describe, "").Transforms[0].Script; fmt.Sprint(starts) != "[0 0 0 1 1 1]" || script != upperScript {
		t.Errorf("the topic starts at %v, and the code is %q", starts, script)
	}
}
