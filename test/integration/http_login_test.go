package integration

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/test/testclient"
)

// Somebody guesses a password, at two ports. The log shows it, also after other faults of the same
// address, and only a few guesses cost the broker CPU time. The user still logs in from that
// address.
func TestPasswordGuesses(t *testing.T) {
	t.Parallel()
	users := testclient.WriteFile(t, "admin:first secret\nbilling:second secret\n")
	n := start(t, set("kafka-security", "SASL_PLAINTEXT"), set("sasl-mechanisms", "PLAIN,SCRAM-SHA-512"), set("sasl-users-file", users))

	for range 3 { // as a health check or a scanner does
		c, err := net.Dial("tcp", n.KafkaAddr())
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(c, "GET / HTTP/1.1\r\n\r\n")
		_, _ = io.ReadAll(c) // until the broker closes it
		c.Close()
	}
	guess, _ := testclient.Open(t, n.KafkaAddr(), kgo.SASL(scram.Auth{User: "admin", Pass: "letmein"}.AsSha512Mechanism()), kgo.RequestRetries(0))
	if err := guess.Ping(t.Context()); !errors.Is(err, kerr.SaslAuthenticationFailed) {
		t.Fatalf("a wrong password: %v", err)
	}
	if strings.Count(n.Log(), "user=admin") != 1 || strings.Count(n.Log(), `msg="login failed"`) != 1 {
		t.Errorf("the log does not show the failed login:\n%s", n.Log())
	}

	get := func(user, password string) int {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.RegistryAddr()+"/subjects", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.SetBasicAuth(user, password)
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		_, _ = io.Copy(io.Discard, res.Body) // so that the connection is used again
		return res.StatusCode
	}
	if status := get("billing", "second secret"); status != http.StatusOK {
		t.Fatalf("the right password: %d", status)
	}
	statuses, began := map[int]int{}, time.Now()
	for i := range 100 {
		statuses[get("billing", fmt.Sprint("guess", i))]++
	}
	// One more for every two seconds that this took.
	if most := 5 + int(time.Since(began)/(2*time.Second)) + 1; statuses[http.StatusUnauthorized] > most || statuses[http.StatusTooManyRequests] < 100-most {
		t.Errorf("%d of 100 guesses were checked, want %d at most: %v", statuses[http.StatusUnauthorized], most, statuses)
	}
	if strings.Count(n.Log(), "listener=registry user=billing") == 0 {
		t.Errorf("the log does not show the failed logins:\n%s", n.Log())
	}
	if size := len(n.Log()); strings.Contains(n.Log(), "guess1") || size > 100_000 {
		t.Errorf("the log has %d bytes, or a password:\n%s", size, n.Log())
	}

	if status := get("billing", "second secret"); status != http.StatusOK {
		t.Errorf("the user cannot use the registry while somebody else guesses: %d", status)
	}
	client, _ := testclient.Open(t, n.KafkaAddr(), kgo.SASL(plain.Auth{User: "billing", Pass: "second secret"}.AsMechanism()))
	if err := client.Ping(t.Context()); err != nil {
		t.Errorf("the user cannot log in to Kafka while somebody else guesses: %v", err)
	}
}
