package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// commands BOOTSTRAP CLIENT_ID TOPIC behaves like Commands.java.
func commands(arguments []string) {
	topic, forever := arguments[2], context.Background()
	open := func(options ...kgo.Opt) *kgo.Client {
		// The test counts the bytes of records, so they are not compressed.
		options = append(options, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		return connect(arguments[0], append(options, kgo.ClientID(arguments[1]), kgo.MetadataMaxAge(10*time.Second))...)
	}
	client, transactional := open(), open(kgo.TransactionalID(topic))
	go printRecords(open(kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())))
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var command string
		var number int64
		// Some commands have no number.
		fmt.Sscan(input.Text(), &command, &number)
		results := []any{"done"}
		switch command {
		case "write":
			writeNumbers(client, topic, number)
		case "commit", "abort":
			check(transactional.BeginTransaction())
			writeNumbers(transactional, topic, number)
			check(transactional.EndTransaction(forever, command == "commit"))
		case "seek":
			start := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(number)}}
			consumer := open(kgo.ConsumePartitions(start), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
			fetches := consumer.PollRecords(forever, 1)
			check(fetches.Err())
			results = append(results, fetches.Records()[0].Offset)
			consumer.Close()
		case "offsets":
			results = append(results, listOffset(client, topic, -2), listOffset(client, topic, -1))
		case "delete":
			request := kmsg.NewPtrDeleteRecordsRequest()
			request.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: number}}}}
			response, err := request.RequestWith(forever, client)
			check(err)
			check(kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode))
		case "producers":
			request := kmsg.NewPtrDescribeProducersRequest()
			request.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}}
			response, err := request.RequestWith(forever, client)
			check(err)
			results = append(results, len(response.Topics[0].Partitions[0].ActiveProducers))
		default:
			check(fmt.Errorf("unknown command %q", command))
		}
		fmt.Println(results...)
	}
}

func printRecords(consumer *kgo.Client) {
	for {
		fetches := consumer.PollFetches(context.Background())
		check(fetches.Err())
		for record := range fetches.RecordsAll() {
			fmt.Println("record", record.Partition, record.Offset, string(bytes.TrimSpace(record.Value)))
		}
	}
}

func writeNumbers(producer *kgo.Client, topic string, first int64) {
	var records []*kgo.Record
	for index := range int64(60) {
		records = append(records, &kgo.Record{Topic: topic, Partition: int32(index % 3), Value: fmt.Appendf(nil, "%-1000d", first+index/3)})
	}
	check(producer.ProduceSync(context.Background(), records...).FirstErr())
}

func listOffset(client *kgo.Client, topic string, timestamp int64) int64 {
	request, partition := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	partition.Timestamp = timestamp
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}}}
	response, err := request.RequestWith(context.Background(), client)
	check(err)
	return response.Topics[0].Partitions[0].Offset
}
