// Package driver is the main function of the programs that play the users of a store. Each user repeats one operation, with one call
// at a time. Any failed operation ends the program with an error.
//
// A program warms up, prints the line Ready, and waits for a line on its standard input. Then it measures, prints a Result as JSON,
// and disconnects when its input ends. No operation is in progress during the two waits. So its parent can start several programs
// at the same moment, and can read the CPU time of exactly the operations that the result counts.
//
// The package imports only the standard library, so that other modules and earlier releases can build it.
package driver

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// The operations. test/bench/README.md describes them.
const (
	Put     = "put"
	Get     = "get"
	Update  = "update"
	Lock    = "lock"
	Contend = "contend"
	Enqueue = "enqueue"
	Batch   = "batch"
	Job     = "job"
	HTTPPut = "http-put"
	HTTPGet = "http-get"
)

// BatchJobs is the number of jobs in one call of Batch. Each counts as an operation.
const BatchJobs = 100

// Ready is the line that a program prints after its warm-up.
const Ready = "ready"

// Result describes the measured operations. The latencies are those of calls.
type Result struct {
	Operations int
	Elapsed    time.Duration // until the last one has ended
	P99        time.Duration
	Slowest    time.Duration
}

// User describes the work of one user.
type User struct {
	Operation string
	Name      string // of the key, lock or queue; no earlier run has used it
	Value     []byte
}

// A Client has the connections of one user, or of all.
type Client interface {
	// Prepare returns the call that a user repeats.
	Prepare(User) (call func() error, _ error)
	Close()
}

// Main parses the flags, and runs the users. connect gets the URLs of all members, and successive clients begin with different ones.
func Main(connect func(operation string, endpoints []string) (Client, error)) {
	operation := flag.String("operation", Put, "what each user repeats")
	count := flag.Int("users", 1, "number of users")
	shared := flag.Bool("shared", false, "all users share one client")
	endpoints := flag.String("endpoints", "", "URLs, separated by commas")
	size := flag.Int("value", 256, "size of a value or job in bytes")
	duration := flag.Duration("duration", time.Second, "measured time, after a warm-up of a fifth of it")
	flag.Parse()

	members, run := strings.Split(*endpoints, ","), fmt.Sprint("run", time.Now().UnixNano())
	var client Client
	var calls []func() error
	for i := range *count {
		if i == 0 || !*shared {
			first := i % len(members)
			client = must(connect(*operation, slices.Concat(members[first:], members[:first])))
			defer client.Close()
		}
		u := User{*operation, run, slices.Repeat([]byte("x"), *size)}
		if !slices.Contains([]string{Contend, Enqueue, Batch, Job}, u.Operation) {
			u.Name += fmt.Sprint("-", i)
		}
		calls = append(calls, must(client.Prepare(u)))
	}
	repeat(calls, 0) // opens the connections
	repeat(calls, *duration/5)

	input := bufio.NewScanner(os.Stdin)
	fmt.Println(Ready)
	input.Scan()
	result := repeat(calls, *duration)
	if *operation == Batch {
		result.Operations *= BatchJobs
	}
	fmt.Printf("%s\n", must(json.Marshal(result)))
	input.Scan()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// repeat makes each call at least once, and repeats it until the duration has passed.
func repeat(calls []func() error, duration time.Duration) Result {
	var users sync.WaitGroup
	latencies, start := make([][]time.Duration, len(calls)), time.Now()
	for i, call := range calls {
		users.Go(func() {
			for began := time.Now(); latencies[i] == nil || began.Sub(start) < duration; began = time.Now() {
				if err := call(); err != nil {
					log.Fatal(err)
				}
				latencies[i] = append(latencies[i], time.Since(began))
			}
		})
	}
	users.Wait()
	elapsed, all := time.Since(start), slices.Concat(latencies...)
	slices.Sort(all)
	return Result{Operations: len(all), Elapsed: elapsed, P99: all[len(all)*99/100], Slowest: all[len(all)-1]}
}
