package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// work is a turn in the benchmark of clients: see benches/figures/sdk/work.rs.
type work struct {
	Bootstrap, Topic, Codec, Text    string
	Records, ValueBytes, BufferBytes int
	BatchBytes, FetchBytes           int32
	Linger                           time.Duration
}

// cost reads its work as JSON, and prints the seconds and the CPU seconds that it took. The argument is produce or consume.
func cost(arguments []string) {
	var turn work
	check(json.NewDecoder(os.Stdin).Decode(&turn))
	prepare := map[string]func() func(count int){"produce": turn.producer, "consume": turn.consumer}
	handle := prepare[arguments[0]]()
	handle(1)
	began, cpu := time.Now(), cpuTime()
	handle(turn.Records)
	check(json.NewEncoder(os.Stdout).Encode([]float64{time.Since(began).Seconds(), (cpuTime() - cpu).Seconds()}))
}

// producer returns a function that writes records, and waits until they are acknowledged.
func (w *work) producer() func(count int) {
	codecs := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "lz4": kgo.Lz4Compression()}
	client := connect(w.Bootstrap,
		kgo.DefaultProduceTopic(w.Topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codecs[w.Codec]),
		kgo.ProducerLinger(w.Linger),
		kgo.ProducerBatchMaxBytes(w.BatchBytes),
		kgo.MaxBufferedRecords(w.BufferBytes/w.ValueBytes),
	)
	text, written := []byte(w.Text), func(_ *kgo.Record, err error) { check(err) }
	return func(count int) {
		for index := range count {
			from := index * w.ValueBytes % (len(text) - w.ValueBytes)
			client.Produce(context.Background(), kgo.SliceRecord(text[from:from+w.ValueBytes]), written)
		}
		check(client.Flush(context.Background()))
	}
}

// consumer returns a function that reads the next records, and checks their offsets and sizes.
func (w *work) consumer() func(count int) {
	client := connect(w.Bootstrap,
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{w.Topic: {0: kgo.NewOffset().At(0)}}),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxPartitionBytes(w.FetchBytes),
	)
	var next, end int64
	return func(count int) {
		for end += int64(count); next < end; {
			fetches := client.PollFetches(context.Background())
			check(fetches.Err())
			fetches.EachRecord(func(record *kgo.Record) {
				if record.Offset != next || len(record.Value) != w.ValueBytes {
					check(fmt.Errorf("expected offset %d, got %d with %d bytes", next, record.Offset, len(record.Value)))
				}
				next++
			})
		}
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
