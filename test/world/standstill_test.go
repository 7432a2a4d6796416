//go:build process

package world

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// detectStandstill ends the process if virtual time has not advanced for a real minute, and prints the goroutines that
// prevent it. Usually one of them waits for a sync.Mutex whose holder waits for the network: use package wake there.
//
// While any of them can run, the host may just be overloaded, so the limit is ten minutes.
func detectStandstill(seconds *atomic.Int64) {
	for last, still := int64(-1), 0; ; still++ { // one long sleep would also count the time of a suspension
		time.Sleep(time.Second)
		if now := seconds.Load(); now != last {
			last, still = now, 0
		}
		if still == 0 || still%60 != 0 {
			continue
		}
		if report := describeStandstill(); still >= 600 || !activeGoroutine.MatchString(report) {
			fmt.Print(report)
			os.Exit(1)
		}
	}
}

var activeGoroutine = regexp.MustCompile(`goroutine \d+ \[(runnable|running|syscall)`)

func describeStandstill() (report string) {
	stacks := make([]byte, 16<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if state, _, _ := strings.Cut(stack, "\n"); strings.Contains(state, "bubble") && !strings.Contains(state, "durable") {
			report += standstillMark + stack + "\n"
		}
	}
	return report
}

// isStoppedByGRPC reports whether a run has ended in a standstill, in which all waiting goroutines need the mutex of a gRPC stream.
func isStoppedByGRPC(output string) bool {
	n := strings.Count(output, standstillMark)
	return n > 0 && n == len(streamMutexWait.FindAllString(output, -1))
}

const standstillMark = "virtual time stands still because of "

// streamMutexWait matches a goroutine whose first function outside the standard library is the one that locks a gRPC stream.
var streamMutexWait = regexp.MustCompile(standstillMark + `goroutine \d+ \[sync\.Mutex\.Lock.*\n((internal/)?sync\..*\n\t.*\n)*` +
	`google\.golang\.org/grpc\.\(\*clientStream\)\.withRetry`)

func TestIsStoppedByGRPC(t *testing.T) {
	waits := func(function string) string {
		return standstillMark + "goroutine 7 [sync.Mutex.Lock, 1 minutes, synctest bubble 1]:\n" +
			"internal/sync.runtime_SemacquireMutex(0x0?, 0x0?, 0x0?)\n\truntime/sema.go:95 +0x25\n" +
			"sync.(*Mutex).Lock(...)\n\tsync/mutex.go:46\n" + function + "(0x1)\n\tfile.go:1 +0x1\n"
	}
	inGRPC, inProduct := waits("google.golang.org/grpc.(*clientStream).withRetry"), waits("github.com/kvorum/kvorum/internal/server/storage/watch.(*Hub).Publish")
	for output, want := range map[string]bool{inGRPC: true, inGRPC + inGRPC: true, inProduct: false, inGRPC + inProduct: false, "panic": false} {
		if isStoppedByGRPC(output) != want {
			t.Errorf("got %t for %s", !want, output)
		}
	}
}
