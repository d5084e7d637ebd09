package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	crowdMembers    = 200
	crowdPartitions = 2 * crowdMembers
	recordInterval  = 100 * time.Millisecond
	patience        = 60 * time.Second
)

// A crowd is a large group of the consumer protocol, with the name of its topic.
type crowd struct {
	bootstrap, topic string
	producer         *kgo.Client
	members          []*kgo.Client

	guard      sync.Mutex
	partitions [crowdPartitions]partitionState
}

type partitionState struct {
	owner    *kgo.Client
	hasMoved bool
	readAt   time.Time
	// The longest time between two records.
	gap time.Duration
}

// joins is a load of the benchmark, with the input and output of Loads.java. LOAD is one of:
//
//	gather  brings the group to all of its members but one; no figures
//	pause   the last member joins while records flow; the longest gap in milliseconds between records of a partition that stays
func joins([]string) {
	crowds := map[string]*crowd{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var bootstrap, topic, load string
		var lengthMs int
		_, err := fmt.Sscan(input.Text(), &bootstrap, &topic, &lengthMs, &load)
		check(err)
		if crowds[bootstrap] == nil {
			producer := connect(bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
			crowds[bootstrap] = &crowd{bootstrap: bootstrap, topic: topic, producer: producer}
		}
		group, length := crowds[bootstrap], time.Duration(lengthMs)*time.Millisecond
		switch load {
		case "gather":
			group.resize(crowdMembers - 1)
			fmt.Println()
		case "pause":
			fmt.Println(group.pause(length).Seconds() * 1e3)
		default:
			check(errors.New("no such load: " + load))
		}
	}
}

func (c *crowd) pause(length time.Duration) time.Duration {
	running, stop := context.WithCancel(context.Background())
	var producing sync.WaitGroup
	producing.Go(func() { c.produce(running) })
	defer producing.Wait()
	defer stop()
	c.awaitRecords()
	c.guard.Lock()
	for index := range c.partitions {
		c.partitions[index].hasMoved, c.partitions[index].gap = false, 0
	}
	c.guard.Unlock()
	began := time.Now()
	c.resize(crowdMembers)
	time.Sleep(length - time.Since(began))
	// Ends the gaps that are still open.
	c.awaitRecords()
	c.guard.Lock()
	defer c.guard.Unlock()
	var longest time.Duration
	for _, partition := range c.partitions {
		if !partition.hasMoved {
			longest = max(longest, partition.gap)
		}
	}
	return longest
}

func (c *crowd) produce(running context.Context) {
	value := make([]byte, 100)
	for ticks := time.Tick(recordInterval); running.Err() == nil; <-ticks {
		records := make([]*kgo.Record, crowdPartitions)
		for index := range records {
			records[index] = &kgo.Record{Topic: c.topic, Partition: int32(index), Value: value}
		}
		check(c.producer.ProduceSync(context.Background(), records...).FirstErr())
	}
}

// resize starts or closes members, and waits until the partitions are evenly distributed.
func (c *crowd) resize(size int) {
	for len(c.members) < size {
		c.members = append(c.members, c.startMember())
	}
	for _, member := range c.members[size:] {
		member.Close()
	}
	c.members = c.members[:size]
	c.await("the group to settle", func() bool {
		counts := map[*kgo.Client]int{}
		for _, partition := range c.partitions {
			counts[partition.owner]++
		}
		isShort := func(member *kgo.Client) bool { return counts[member] < crowdPartitions/size }
		return counts[nil] == 0 && !slices.ContainsFunc(c.members, isShort)
	})
}

func (c *crowd) startMember() *kgo.Client {
	change := func(isOwner bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, member *kgo.Client, topics map[string][]int32) {
			c.guard.Lock()
			defer c.guard.Unlock()
			for _, index := range topics[c.topic] {
				partition := &c.partitions[index]
				if isOwner && partition.owner != nil {
					check(fmt.Errorf("partition %d has two owners", index))
				}
				partition.owner, partition.hasMoved = nil, true
				if isOwner {
					partition.owner = member
				}
			}
		}
	}
	member := connect(c.bootstrap,
		kgo.ConsumerGroup(c.topic),
		kgo.ConsumeTopics(c.topic),
		kgo.ServerSideBalancer(),
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(change(true)),
		kgo.OnPartitionsRevoked(change(false)),
		kgo.OnPartitionsLost(change(false)))
	go c.consume(member)
	return member
}

func (c *crowd) consume(member *kgo.Client) {
	for {
		fetches := member.PollFetches(context.Background())
		if fetches.IsClientClosed() {
			return
		}
		c.guard.Lock()
		now := time.Now()
		fetches.EachRecord(func(record *kgo.Record) {
			partition := &c.partitions[record.Partition]
			partition.gap, partition.readAt = max(partition.gap, now.Sub(partition.readAt)), now
		})
		c.guard.Unlock()
	}
}

func (c *crowd) awaitRecords() {
	began := time.Now()
	c.await("a record of each partition", func() bool {
		return !slices.ContainsFunc(c.partitions[:], func(partition partitionState) bool { return partition.readAt.Before(began) })
	})
}

// await calls condition with the lock held until it is true.
func (c *crowd) await(what string, condition func() bool) {
	for began := time.Now(); time.Since(began) < patience; time.Sleep(10 * time.Millisecond) {
		c.guard.Lock()
		isMet := condition()
		c.guard.Unlock()
		if isMet {
			return
		}
	}
	check(errors.New("waited in vain for " + what))
}
