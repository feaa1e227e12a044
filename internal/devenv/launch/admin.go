package launch

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/run"
)

// Metrics reads a broker's /metrics. The keys of the map are metric names with their labels.
func Metrics(ctx context.Context, admin string) (map[string]float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, run.URL(admin)+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, fmt.Errorf("read metrics: %w", err)
	}
	defer resp.Body.Close()
	all := map[string]float64{}
	s := bufio.NewScanner(resp.Body)
	for s.Scan() {
		i := strings.LastIndexByte(s.Text(), ' ')
		if i < 0 || strings.HasPrefix(s.Text(), "#") {
			continue
		}
		if v, err := strconv.ParseFloat(s.Text()[i+1:], 64); err == nil {
			all[s.Text()[:i]] = v
		}
	}
	return all, s.Err()
}

// CreateTopic creates a topic. props alternates config names and values. The topic is tiered only
// if they say so, because benchmarks compare both kinds.
func CreateTopic(ctx context.Context, k *kgo.Client, topic string, partitions int32, props ...string) error {
	configs := map[string]*string{"remote.storage.enable": new("false")}
	for i := 0; i < len(props); i += 2 {
		configs[props[i]] = &props[i+1]
	}
	answer, err := kadm.NewClient(k).CreateTopic(ctx, partitions, 1, configs, topic)
	if err = errors.Join(err, answer.Err); err != nil {
		return fmt.Errorf("create topic %s: %s: %w", topic, answer.ErrMessage, err)
	}
	return nil
}

// AlterTopic sets configs of a topic. props alternates names and values.
func AlterTopic(ctx context.Context, k *kgo.Client, topic string, props ...string) error {
	var changes []kadm.AlterConfig
	for i := 0; i < len(props); i += 2 {
		changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: props[i], Value: &props[i+1]})
	}
	answers, err := kadm.NewClient(k).AlterTopicConfigs(ctx, changes, topic)
	if err != nil {
		return fmt.Errorf("alter topic %s: %w", topic, err)
	}
	for _, a := range answers {
		if a.Err != nil {
			return fmt.Errorf("alter topic %s: %s: %w", topic, a.ErrMessage, a.Err)
		}
	}
	return nil
}
