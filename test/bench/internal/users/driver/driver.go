// Package driver is the main function of the programs that play the users of a store. Each user has its own connections, and
// repeats one operation with one call at a time.
//
// A program prints the lines Measuring and Measured around the measured time, and then a Result as JSON. Any failed operation ends
// it with an error. The package imports only the standard library, so that other modules and earlier releases can build it.
package driver

import (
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
	Lock    = "lock"
	Contend = "contend"
	Enqueue = "enqueue"
	Job     = "job"
	HTTPPut = "http-put"
	HTTPGet = "http-get"
)

// The lines before and after the measured time.
const (
	Measuring = "measuring"
	Measured  = "measured"
)

// Result describes the operations that have ended within the measured time.
type Result struct {
	Operations int
	Elapsed    time.Duration
	P99        time.Duration
	Slowest    time.Duration // also of those that have ended later, so that a starved user shows
}

// User describes the work of one user.
type User struct {
	Operation string
	Endpoints []string // all members; the users begin with each in turn
	Name      string   // of the key, lock or queue; no earlier run has used it
	Value     []byte
}

// Connect prepares a user. It returns the operation, and a function that ends the user's session.
type Connect func(User) (operation func() error, disconnect func(), _ error)

// Main parses the flags, and runs the users.
func Main(connect Connect) {
	operation := flag.String("operation", Put, "what each user repeats")
	count := flag.Int("users", 1, "number of users")
	endpoints := flag.String("endpoints", "", "URLs, separated by commas")
	size := flag.Int("value", 256, "size of a value or job in bytes")
	duration := flag.Duration("duration", time.Second, "measured time, after a warm-up of a fifth of it")
	flag.Parse()

	members, run := strings.Split(*endpoints, ","), fmt.Sprint("run", time.Now().UnixNano())
	var operations []func() error
	for i := range *count {
		first := i % len(members)
		u := User{*operation, slices.Concat(members[first:], members[:first]), run, slices.Repeat([]byte("x"), *size)}
		if !slices.Contains([]string{Contend, Enqueue, Job}, u.Operation) {
			u.Name += fmt.Sprint("-", i)
		}
		do, disconnect, err := connect(u)
		check(err)
		defer disconnect()
		operations = append(operations, do)
	}
	repeat(operations, *duration)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// repeat prints the result once the last operations have ended.
func repeat(operations []func() error, duration time.Duration) {
	var users sync.WaitGroup
	for _, do := range operations {
		users.Go(func() { check(do()) }) // opens the connections
	}
	users.Wait()

	var w window
	for _, do := range operations {
		users.Go(func() {
			for open := true; open; {
				began := time.Now()
				check(do())
				open = w.add(time.Since(began))
			}
		})
	}
	time.Sleep(duration / 5)
	w.reset()
	fmt.Println(Measuring)
	time.Sleep(duration)
	result := w.close()
	fmt.Println(Measured)
	users.Wait()
	result.Slowest = slices.Max(w.latencies)
	check(json.NewEncoder(os.Stdout).Encode(result))
}

// window collects latencies.
type window struct {
	mu        sync.Mutex
	began     time.Time
	latencies []time.Duration
	closed    bool
}

func (w *window) add(latency time.Duration) (open bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latencies = append(w.latencies, latency)
	return !w.closed
}

func (w *window) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began, w.latencies = time.Now(), nil
}

func (w *window) close() Result {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	r := Result{Operations: len(w.latencies), Elapsed: time.Since(w.began)}
	if r.Operations > 0 {
		slices.Sort(w.latencies)
		r.P99 = w.latencies[r.Operations*99/100]
	}
	return r
}
