// Command franz has the test programs that use franz-go. The first argument names one of them.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	programs := map[string]func(arguments []string){"member": member, "worker": worker, "joins": joins, "cost": cost, "commands": commands}
	if len(os.Args) < 2 || programs[os.Args[1]] == nil {
		check(fmt.Errorf("usage: franz member|worker|joins|cost|commands ARGUMENTS"))
	}
	programs[os.Args[1]](os.Args[2:])
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// connect returns a client of the brokers in bootstrap, which are separated by commas.
func connect(bootstrap string, options ...kgo.Opt) *kgo.Client {
	common := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.MetadataMinAge(250 * time.Millisecond),
	}
	client, err := kgo.NewClient(append(common, options...)...)
	check(err)
	return client
}

// untilInput returns a context that ends with the first line or the end of standard input.
func untilInput() context.Context {
	running, stop := context.WithCancel(context.Background())
	go func() {
		bufio.NewScanner(os.Stdin).Scan()
		stop()
	}()
	return running
}

// monotonic returns the machine's monotonic clock in seconds. Go's own counts from the start of the process.
func monotonic() float64 {
	const clockMonotonic = 1
	var now syscall.Timespec
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockMonotonic, uintptr(unsafe.Pointer(&now)), 0)
	return float64(now.Nano()) / 1e9
}

type fields map[string]any

// tell prints a line of JSON with these fields and the time.
func tell(line fields) {
	line["at"] = monotonic()
	check(json.NewEncoder(os.Stdout).Encode(line))
}
