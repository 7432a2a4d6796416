package tuning

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/host"
)

// The garbage collector runs when garbage reaches a percentage (GOGC) of the live heap. No fixed percentage suits a
// server: with Go's default of 100, a busy server with few keys would collect continuously, and a quiet one would
// waste memory, since most of its heap is long-lived. So garbage may always reach quietPercent of the live heap, and
// more only while the load needs it (see demand). The upper bound is the largest of burstBytes, busyPercent of the
// live heap, and the live heap beyond smallHeapBytes, capped at 1/plentyPart of memory. Marking a million keys takes as
// long as many requests.
const (
	quietPercent = 10
	busyPercent  = 40
	burstBytes   = 32 << 20
	plentyPart   = 8

	// smallHeapBytes is about the part of a busy heap that does not depend on the keys: buffers, memtables and recent
	// values. It has few pointers, so it adds little to the cost of a collection.
	smallHeapBytes = 32 << 20
)

// liveMin is the smallest live heap that Go's collector assumes.
const liveMin = 4 << 20

// garbagePart caps burstBytes at 1/garbagePart of memory.
const garbagePart = 5

// threadsMin is the minimum GOMAXPROCS. With fewer than four threads, Go dedicates none to the garbage collector,
// whose work then delays all requests for up to 10 ms at a time. With four it has its own thread, and the kernel
// shares the processors fairly. On two processors, this makes concurrent puts a fifth faster, and their 99th
// percentile a seventh faster.
const threadsMin = 4

// useThreads raises GOMAXPROCS to threadsMin, unless the user has set it or a CPU limit applies, as in a container.
// More threads would use up that limit sooner, and then all be throttled.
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
	limit := func() int64 { return host.HeapLimit(memory) - foreignMemory() }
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

// pacer sets the garbage collector's percentage and memory limit. A collection during a burst of requests finds a
// much larger live heap than the previous one, and on a busy machine adjust may run much later. Until then, the old
// percentage would allow many times the intended garbage, so pacer also keeps the memory limit close to the heap
// size.
type pacer struct {
	mu      sync.Mutex
	burst   uint64 // garbage that may pile up under load; 0: the user has set the percentage
	plenty  uint64 // cap on the garbage allowance that follows the live heap, in bytes
	limit   int64  // upper bound on the memory limit of Go's runtime, in bytes
	demand  demand
	percent int
	near    int64 // the memory limit that is currently set
}

// collection is an unreachable object whose finalizer runs after each collection, and adjusts the pacer.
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

// nearOf returns a memory limit with room for twice garbageMax. It is a multiple of limitStep, because each change
// briefly stops the program.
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
	return max(p.burst, live*busyPercent/100, min(live-min(live, smallHeapBytes), p.plenty))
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
	live      uint64 // live bytes at the last collection
	objects   uint64 // live objects and garbage
	idle      uint64 // free, but not returned to the operating system
	allocated uint64 // bytes allocated since the process started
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
