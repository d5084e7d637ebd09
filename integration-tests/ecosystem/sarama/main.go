// copy BOOTSTRAP idempotent|transactional: copies the topic input. The mode is also the name of the group and of the copy.
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"sync"

	"github.com/IBM/sarama"
)

const generationsMax = 20

type copier struct {
	mode     string
	producer sarama.SyncProducer
	// A producer has one transaction at a time.
	turn sync.Mutex
	// The offsets to go on from. What the group delivers again is skipped, so that any duplicate is the producer's.
	next sync.Map
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func (*copier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*copier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c *copier) ConsumeClaim(member sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for first := range claim.Messages() {
		batch := []*sarama.ConsumerMessage{first}
		for range len(claim.Messages()) {
			batch = append(batch, <-claim.Messages())
		}
		c.copy(member, batch)
	}
	return nil
}

func (c *copier) copy(member sarama.ConsumerGroupSession, batch []*sarama.ConsumerMessage) {
	var copies []*sarama.ProducerMessage
	for _, record := range batch {
		if next, ok := c.next.Load(record.Partition); ok && record.Offset < next.(int64) {
			continue
		}
		key, value := sarama.ByteEncoder(record.Key), sarama.ByteEncoder(record.Value)
		copies = append(copies, &sarama.ProducerMessage{Topic: c.mode, Key: key, Value: value})
	}
	last := batch[len(batch)-1]
	if !c.producer.IsTransactional() {
		check(c.producer.SendMessages(copies))
		if len(copies) > 0 {
			c.next.Store(last.Partition, last.Offset+1)
		}
		member.MarkMessage(last, "")
		return
	}
	c.turn.Lock()
	defer c.turn.Unlock()
	check(c.producer.BeginTxn())
	check(c.producer.SendMessages(copies))
	check(c.producer.AddMessageToTxn(last, c.mode, nil))
	check(c.producer.CommitTxn())
}

func main() {
	brokers, mode := strings.Split(os.Args[1], ","), os.Args[2]
	log.SetFlags(log.Lmicroseconds)
	sarama.Logger = log.Default()
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	// The default gives up after 0.3 s, which a failover may exceed.
	config.Producer.Retry.Max = 100
	if mode == "transactional" {
		config.Producer.Transaction.ID = mode
	}

	producer, err := sarama.NewSyncProducer(brokers, config)
	check(err)
	group, err := sarama.NewConsumerGroup(brokers, mode, config)
	check(err)
	handler := &copier{mode: mode, producer: producer}
	for range generationsMax {
		check(group.Consume(context.Background(), []string{"input"}, handler))
	}
	log.Fatal("too many rebalances")
}
