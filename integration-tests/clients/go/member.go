package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// member SETTINGS is one member of a consumer group. Its settings, input and output are those of member.py.
func member(arguments []string) {
	var settings struct {
		Bootstrap, Topic, Group, Protocol, Strategy, Instance string
		SessionMs                                             int `json:"session_ms"`
	}
	check(json.Unmarshal([]byte(arguments[0]), &settings))
	// With the consumer protocol, the balancer only selects the broker's assignor.
	balancers := map[string]kgo.GroupBalancer{
		"range":              kgo.RangeBalancer(),
		"cooperative-sticky": kgo.CooperativeStickyBalancer(),
		"uniform":            kgo.CooperativeStickyBalancer(),
	}
	report := func(event string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			if partitions := topics[settings.Topic]; len(partitions) > 0 {
				tell(fields{"event": event, "partitions": partitions})
			}
		}
	}
	options := []kgo.Opt{
		kgo.ConsumerGroup(settings.Group),
		kgo.ConsumeTopics(settings.Topic),
		kgo.Balancers(balancers[settings.Strategy]),
		kgo.SessionTimeout(time.Duration(settings.SessionMs) * time.Millisecond),
		kgo.HeartbeatInterval(300 * time.Millisecond),
		kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.DisableAutoCommit(),
		// What a poll has returned is committed before its partition is revoked.
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(report("assigned")),
		kgo.OnPartitionsRevoked(report("revoked")),
		kgo.OnPartitionsLost(report("lost")),
	}
	if settings.Protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	if settings.Instance != "" {
		options = append(options, kgo.InstanceID(settings.Instance))
	}
	client := connect(settings.Bootstrap, options...)
	for running := untilInput(); running.Err() == nil; client.AllowRebalance() {
		var spans [][3]int64
		// The client recovers from errors by itself.
		client.PollFetches(running).EachPartition(func(got kgo.FetchTopicPartition) {
			if count := len(got.Records); count > 0 {
				spans = append(spans, [3]int64{int64(got.Partition), got.Records[0].Offset, got.Records[count-1].Offset})
			}
		})
		if len(spans) == 0 {
			continue
		}
		tell(fields{"event": "got", "records": spans})
		if client.CommitUncommittedOffsets(context.Background()) == nil {
			tell(fields{"event": "committed"})
		}
	}
	client.Close()
	tell(fields{"event": "closed"})
}
