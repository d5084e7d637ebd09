package main

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// worker BOOTSTRAP GROUP TOPIC CLIENT_ID is one member of a share group. It behaves like Worker.java.
func worker(arguments []string) {
	var guard sync.Mutex
	// By partition, whether the broker has confirmed all acknowledgements since the last poll.
	confirmed := map[int32]bool{}
	client := connect(arguments[0],
		kgo.ShareGroup(arguments[1]),
		kgo.ConsumeTopics(arguments[2]),
		kgo.ClientID(arguments[3]),
		kgo.FetchMaxWait(100*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			guard.Lock()
			defer guard.Unlock()
			for _, result := range results {
				before, isKnown := confirmed[result.Partition]
				confirmed[result.Partition] = result.Err == nil && (before || !isKnown)
			}
		}))
	statuses := map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject}
	for running := untilInput(); running.Err() == nil; {
		records := client.PollFetches(running).Records()
		if len(records) == 0 {
			continue
		}
		gotAt := monotonic()
		for _, record := range records {
			record.Ack(statuses[decision(record)])
		}
		check(client.FlushAcks(context.Background()))
		var deliveries [][]any
		guard.Lock()
		for _, r := range records {
			deliveries = append(deliveries, []any{r.Partition, r.Offset, r.DeliveryCount(), decision(r), confirmed[r.Partition]})
		}
		clear(confirmed)
		guard.Unlock()
		tell(fields{"got_at": gotAt, "records": deliveries})
	}
	client.Close()
}

func decision(record *kgo.Record) string {
	if value := string(record.Value); value == "release" || value == "reject" {
		return value
	}
	if record.Offset%10 == 7 && record.DeliveryCount() == 1 {
		return "release"
	}
	return "accept"
}
