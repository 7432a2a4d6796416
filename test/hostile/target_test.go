//go:build process

package hostile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

const (
	// An attack may add memoryBytesMax. A busy server may also have
	// garbageBytes of uncollected garbage.
	memoryBytesMax = 200 << 20
	garbageBytes   = 160 << 20

	strictDelayMax  = time.Second      // for a request of the well-behaved client
	lenientDelayMax = 15 * time.Second // for restarts, and for attacks that explain a longer delay
)

// heldBytesMax is the memory that gRPC clients may legitimately make a server
// hold: see docs/reference/limits.md.
func heldBytesMax(t *testing.T) int {
	info, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		t.Fatal(err)
	}
	var kilobytes int
	if _, err := fmt.Sscanf(string(info), "MemTotal: %d kB", &kilobytes); err != nil {
		t.Fatal(err)
	}
	return min(max(kilobytes<<10/8, 256<<20), 1<<30)
}

// limitGarbage gives the servers that start afterwards the garbage allowance that --max-client-memory reserves. With plenty
// of memory they would allow more, which would hide how much the clients hold.
func limitGarbage(t *testing.T) { t.Setenv("GOGC", "40") }

// target is a cluster under attack, with its well-behaved client.
type target struct {
	t       *testing.T
	servers []*process.Server
	client  *client
	before  []int // resident bytes of each server
	conns   map[*process.Server]*grpc.ClientConn

	memoryMax int           // what the attack may add
	delayMax  time.Duration // for a request of the well-behaved client
}

type options struct {
	members int // default 1
	flags   []string
	binary  string // default: process.Binary

	cert, key string // files; if set, the client port also accepts TLS
}

// start runs a cluster and its well-behaved client.
func start(t *testing.T, o options) *target {
	t.Helper()
	v := &target{t: t, memoryMax: memoryBytesMax, delayMax: strictDelayMax, servers: process.StartCluster(t, max(o.members, 1), process.Options{
		Flags: o.flags, Binary: o.binary, Cert: o.cert, Key: o.key,
	})}
	v.conns = map[*process.Server]*grpc.ClientConn{}
	for _, s := range v.servers {
		v.conns[s] = s.Dial(t)
	}
	v.client = newClient(t, v.servers)
	if !v.serves(100) {
		t.Fatalf("no attack has begun, and the well-behaved client is not served:\n%s", v.servers[0].Log())
	}
	v.mark()
	return v
}

// serves reports whether the well-behaved client completes this many more
// rounds.
func (v *target) serves(rounds int) bool {
	from := v.client.rounds()
	for end := time.Now().Add(testTimeout); v.client.rounds() < from+rounds; time.Sleep(time.Millisecond) {
		if !v.alive() || time.Now().After(end) {
			return false
		}
	}
	return true
}

// mark starts the measurement of memory and latency for the attack.
func (v *target) mark() {
	v.before = nil
	for _, s := range v.servers {
		// 5 resets the peak of the resident memory: proc(5).
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", s.PID()), []byte("5"), 0); err != nil {
			v.t.Logf("the peak of memory includes the start: %v", err)
		}
		v.before = append(v.before, memory(v.t, s, "VmRSS"))
	}
	v.client.mark()
}

// memory returns a size from the status of a process.
func memory(t *testing.T, s *process.Server, field string) int {
	t.Helper()
	return memoryOfProcess(t, s.PID(), field)
}

func memoryOfProcess(t *testing.T, pid int, field string) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0 // the process has ended, which is reported elsewhere
	}
	for line := range bytes.Lines(status) {
		if name, size, _ := strings.Cut(string(line), ":"); name == field {
			kilobytes, err := strconv.Atoi(strings.TrimSuffix(strings.TrimSpace(size), " kB"))
			if err != nil {
				t.Fatal(err)
			}
			return kilobytes << 10
		}
	}
	return 0
}

// processorTime returns the CPU time of a process.
func processorTime(t *testing.T, s *process.Server) time.Duration {
	t.Helper()
	used, err := cputime.Of(s.PID())
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // if it has ended, that is reported elsewhere
		t.Fatal(err)
	}
	return used
}

func (v *target) alive() bool {
	for _, s := range v.servers {
		if !s.Running() {
			return false
		}
	}
	return true
}

// survives checks the limits after an attack, kills and restarts the servers,
// and checks the data.
func (v *target) survives() {
	v.t.Helper()
	served := v.serves(20)
	if !served {
		v.t.Error("the well-behaved client is not served any more")
	}
	for i, s := range v.servers {
		if !s.Running() {
			v.t.Errorf("%s has ended:\n%s", s.Name, firstLines(s.Log()))
			continue
		}
		grown := memory(v.t, s, "VmHWM") - v.before[i]
		v.t.Logf("%s: memory grew by %d MiB", s.Name, grown>>20)
		if grown > v.memoryMax+garbageBytes {
			v.t.Errorf("%s: memory grew by %d MiB, from %d MiB", s.Name, grown>>20, v.before[i]>>20)
		}
	}
	calm, worst := v.client.worst()
	v.t.Logf("longest request: %v before the attack, %v during it", calm, worst)
	if worst > v.delayMax+2*calm {
		v.t.Errorf("a request of another client took %v during the attack, %v before it", worst, calm)
	}
	v.client.stop(served)
	if served {
		v.client.check()
	}

	for _, s := range v.servers {
		s.Kill()
	}
	began := time.Now()
	process.RunAll(v.t, v.servers)
	took := time.Since(began)
	v.t.Logf("restarted in %v", took.Round(time.Millisecond))
	if took > lenientDelayMax {
		v.t.Errorf("the restart took %v", took)
	}
	v.client.check()
}

// firstLines returns the start of the panic in a log, or of the log.
func firstLines(log string) string {
	if at := strings.Index(log, "panic: "); at >= 0 {
		log = log[at:]
	}
	return log[:min(len(log), 1500)]
}

// status returns the status of a server.
func (v *target) status(s *process.Server) *pb.StatusResponse {
	v.t.Helper()
	r, err := pb.NewMaintenanceClient(v.conns[s]).Status(v.t.Context(), &pb.StatusRequest{})
	if err != nil {
		v.t.Fatal(err)
	}
	return r
}

// during waits while an attack lasts, or until a server has ended.
func (v *target) during(d time.Duration) {
	for end := time.Now().Add(d); v.alive() && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
	}
}
