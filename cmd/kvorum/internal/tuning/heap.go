package tuning

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/base/host"
	"github.com/kvorum/kvorum/internal/rules/memoryshare"
)

// The garbage collector runs when the garbage has grown to a percentage (GOGC) of the live heap. No fixed percentage
// suits a server: with Go's default of 100, a busy one with few keys would collect all the time, and a quiet one would
// waste memory, since most of its heap lives long. So quietPercent of the live heap may always pile up, and more
// only while the load needs it (see demand): up to burstBytes or busyPercent or, where there is much memory, as much as
// is live but no more than a part of all. Marking a million keys takes the time of many requests.
const (
	quietPercent = 10
	busyPercent  = 40
	burstBytes   = 160 << 20
	plentyPart   = 8
)

// liveMin is the smallest live heap that Go's collector assumes.
const liveMin = 4 << 20

// garbagePart is the largest part of the memory that garbage may take when little of it is live.
const garbagePart = 5

// With fewer than four threads, Go reserves none for the garbage collector. Its work then
// runs between the requests, for up to 10 ms at a time, and they all wait. With four it has one
// thread, and the system divides the processors fairly. On two processors this makes concurrent puts a
// fifth faster, and the slowest percent of them a seventh.
const threadsMin = 4

// useThreads sets the minimum, unless the user has set GOMAXPROCS, or the processors are limited, as in a container: with
// more threads than Go chooses then, the limit is used up sooner, and all of them pause.
func useThreads() {
	if n := runtime.GOMAXPROCS(0); os.Getenv("GOMAXPROCS") == "" && n < threadsMin && n == runtime.NumCPU() &&
		!host.HasCPUQuota() {
		runtime.GOMAXPROCS(threadsMin)
	}
}

// tuneHeap limits the memory of Go's runtime, paces the garbage collector, and returns memory after a burst of requests, until
// ctx ends. What the user has set with GOMEMLIMIT or GOGC remains.
func tuneHeap(ctx context.Context) {
	memory, read := host.Memory(), time.Now()
	// The runtime collects garbage more often as it approaches this limit. It does not count what C libraries allocate.
	limit := func() int64 { return memoryshare.Heap(memory) - foreignMemory() }
	if os.Getenv("GOMEMLIMIT") != "" {
		users := debug.SetMemoryLimit(-1)
		limit = func() int64 { return users }
	}
	p := &pacer{limit: limit()}
	if os.Getenv("GOGC") == "" {
		p.burst, p.demand = burstBytes, newDemand(time.Now())
		runtime.SetFinalizer(&collection{pacer: p}, (*collection).finished)
	}
	p.setMemory(memory, limit())
	returnMemory(ctx, func() {
		if time.Since(read) >= memoryInterval {
			memory, read = host.Memory(), time.Now()
		}
		p.setMemory(memory, limit())
	})
}

// memoryInterval is how often the memory limit is read: a container can be resized while it runs.
const memoryInterval = 5 * time.Second

// foreignMemory returns what the process uses besides the memory of Go's runtime.
func foreignMemory() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return max(0, residentMemory()-int64(s[0].Value.Uint64()-s[1].Value.Uint64()))
}

// pacer tells the garbage collector when to run: at a percentage of garbage, and at a limit of the memory. A collection
// during a burst of requests finds much more live than the one before, and a busy machine may run adjust a good while
// later. Until then the percentage would allow many times as much garbage as it was meant to. So the limit is near, too.
type pacer struct {
	mu      sync.Mutex
	burst   uint64 // garbage that may pile up under load; 0: the user has set the percentage
	plenty  uint64 // garbage that may pile up if as much is live
	limit   int64  // of the memory of Go's runtime
	demand  demand
	percent int
	near    int64 // the limit that is set
}

// collection is garbage. Its finalizer runs after each collection, and adjusts the pacer for the next one.
type collection struct{ pacer *pacer }

func (c *collection) finished() {
	c.pacer.mu.Lock()
	c.pacer.demand.scanned = readHeap().scannable // later, it includes garbage
	c.pacer.mu.Unlock()
	c.pacer.adjust()
	runtime.SetFinalizer(c, (*collection).finished)
}

// setMemory sets the memory that the process may use, and the part of it for Go's runtime.
func (p *pacer) setMemory(memory, limit int64) {
	p.mu.Lock()
	p.limit = limit
	if p.burst > 0 {
		p.burst, p.plenty = min(burstBytes, uint64(memory)/garbagePart), uint64(memory)/plentyPart
	}
	p.mu.Unlock()
	p.adjust()
}

func (p *pacer) adjust() {
	p.mu.Lock()
	defer p.mu.Unlock()
	near := p.limit
	if p.burst > 0 {
		h := readHeap()
		p.demand.observe(usage{time.Now(), processTime(), h.allocated}, p.garbageMax(h.live))
		if percent := p.percentOf(h.live); percent != p.percent {
			p.percent = percent
			debug.SetGCPercent(percent)
		}
		near = min(near, p.nearOf(h))
	}
	if near != p.near {
		p.near = near
		debug.SetMemoryLimit(near)
	}
}

// nearOf returns a limit that lets twice the garbage pile up that the percentage can. It is a multiple of limitStep, as
// each change stops the program for a moment.
func (p *pacer) nearOf(h heap) int64 {
	const limitStep = 32 << 20
	return int64((h.other+h.live+2*p.garbageMax(h.live))/limitStep+1) * limitStep
}

// percentOf returns the percentage for a number of live bytes.
func (p *pacer) percentOf(live uint64) int {
	live = max(live, liveMin)
	return int((p.garbageOf(live)*100 + live/2) / live)
}

// garbageOf returns how much garbage may pile up beside a number of live bytes.
func (p *pacer) garbageOf(live uint64) uint64 {
	return min(max(liveMin, live*quietPercent/100, p.demand.bytes), p.garbageMax(live))
}

// garbageMax returns the result of garbageOf under the highest load.
func (p *pacer) garbageMax(live uint64) uint64 {
	return max(p.burst, live*busyPercent/100, min(live, p.plenty))
}

// returnMemory returns memory after a burst of requests, until ctx ends, and calls limit once a second.
func returnMemory(ctx context.Context, limit func()) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for q := new(quiet); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		limit()
		if q.shouldFree(readHeap()) {
			debug.FreeOSMemory()
		}
	}
}

type heap struct {
	live      uint64 // as of the last collection
	objects   uint64 // live objects and garbage
	idle      uint64 // free, but not returned to the operating system
	allocated uint64 // since the start
	scannable uint64 // what may contain pointers, including stacks and globals
	other     uint64 // what the runtime uses besides objects and free memory
}

func readHeap() heap {
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/gc/scan/total:bytes"},
	}
	metrics.Read(s)
	v := func(i int) uint64 { return s[i].Value.Uint64() }
	return heap{live: v(0), objects: v(1), idle: v(2), allocated: v(3), scannable: v(6), other: v(4) - v(5) - v(2) - v(1)}
}
