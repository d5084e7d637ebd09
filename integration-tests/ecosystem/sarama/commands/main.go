// commands BOOTSTRAP CLIENT_ID TOPIC behaves like clients/java/Commands.java, except that Sarama cannot describe producers.
package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

const generationsMax = 20

var topic = os.Args[3]

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func connect(transactionalID string) sarama.Client {
	config := sarama.NewConfig()
	config.ClientID = os.Args[2]
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Metadata.RefreshFrequency = 10 * time.Second
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	// The default gives up after 0.3 s, which a failover may exceed.
	config.Producer.Retry.Max = 100
	config.Producer.Transaction.ID = transactionalID
	return must(sarama.NewClient(strings.Split(os.Args[1], ","), config))
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(member sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		fmt.Println("record", record.Partition, record.Offset, string(bytes.TrimSpace(record.Value)))
		member.MarkMessage(record, "")
	}
	return nil
}

func consume() {
	group := must(sarama.NewConsumerGroupFromClient(topic, connect("")))
	for range generationsMax {
		check(group.Consume(context.Background(), []string{topic}, printer{}))
	}
	log.Fatal("too many rebalances")
}

func write(producer sarama.SyncProducer, first int64) {
	var records []*sarama.ProducerMessage
	for index := range int64(60) {
		value := sarama.StringEncoder(fmt.Sprintf("%-1000d", first+index/3))
		records = append(records, &sarama.ProducerMessage{Topic: topic, Partition: int32(index % 3), Value: value})
	}
	check(producer.SendMessages(records))
}

func seek(client sarama.Client, offset int64) int64 {
	consumer := must(sarama.NewConsumerFromClient(client))
	partition, err := consumer.ConsumePartition(topic, 0, offset)
	if errors.Is(err, sarama.ErrOffsetOutOfRange) {
		partition, err = consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	}
	check(err)
	defer partition.AsyncClose()
	return (<-partition.Messages()).Offset
}

func main() {
	client := connect("")
	idempotent := must(sarama.NewSyncProducerFromClient(client))
	transactional := must(sarama.NewSyncProducerFromClient(connect(topic)))
	go consume()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var command string
		var number int64
		// Some commands have no number.
		fmt.Sscan(input.Text(), &command, &number)
		results := []any{"done"}
		switch command {
		case "write":
			write(idempotent, number)
		case "commit", "abort":
			check(transactional.BeginTxn())
			write(transactional, number)
			if command == "commit" {
				check(transactional.CommitTxn())
			} else {
				check(transactional.AbortTxn())
			}
		case "seek":
			results = append(results, seek(connect(""), number))
		case "offsets":
			results = append(results, must(client.GetOffset(topic, 0, sarama.OffsetOldest)), must(client.GetOffset(topic, 0, sarama.OffsetNewest)))
		case "delete":
			check(must(sarama.NewClusterAdminFromClient(client)).DeleteRecords(topic, map[int32]int64{0: number}))
		default:
			log.Panicf("unknown command %q", command)
		}
		fmt.Println(results...)
	}
}
