package host

// This file derives the default memory limits of members and proxies from the memory of the process.
// Settings override single limits. All sizes are in bytes.
//
// From 256 MiB on, the shares that can be in use at the same time fit below the limit of the garbage collector.

// HeapLimit returns the soft limit of the garbage collector. The rest is for the program file, and for what the kernel
// counts, such as socket buffers.
func HeapLimit(memory int64) int64 { return memory / 100 * 85 }

// MemberLimits holds the limits of a member.
type MemberLimits struct {
	ValueCache    int64
	AwaitedLog    int64 // Entries that are retained for members that are receiving a snapshot.
	Clients       int64 // Unfinished requests and unread responses.
	PendingWrites int64
	LargeRequests int64 // All concurrent requests that grow with the stored data. Further ones wait.

	// OneRequest is the most that a request may need. It is not a share: a request above LargeRequests runs alone, and
	// relies on the other shares being mostly unused. A lower limit would reject requests that a member can serve.
	OneRequest int64

	// Memtable is the size at which the storage engine writes a file. While the disk is slow, five such buffers exist.
	Memtable int64
}

// ProxyLimits holds the limits of a proxy.
type ProxyLimits struct {
	Clients     int64 // Requests, watchers and unread responses.
	LargeRange  int64 // The size above which a range counts toward LargeRanges.
	LargeRanges int64 // All large ranges that are being forwarded. Further ones wait, and a larger one runs alone.
	OneResponse int64 // The most that a response may need.
}

// LimitsOfMember returns the limits of a member in this process.
func LimitsOfMember() MemberLimits { return MemberLimitsFor(Memory(), HardMemory()) }

// LimitsOfProxy returns the limits of a proxy in this process.
func LimitsOfProxy() ProxyLimits { return proxyLimitsFor(Memory(), HardMemory()) }

const (
	// programBytes is what a busy member needs without any data. On a small host, the value cache leaves it half as
	// much again for the recent log and history.
	programBytes = 128 << 20

	// indexPart is the fraction of the memory that the shares leave for the key index and the storage engine.
	indexPart = 8
)

// MemberLimitsFor returns the limits of a member. hardMemory is the memory regardless of GOMEMLIMIT.
func MemberLimitsFor(memory, hardMemory int64) MemberLimits {
	clients := clamp(memory/8, 32<<20, 1<<30)
	m := MemberLimits{
		ValueCache:    max(min(memory/4, (memory-programBytes*3/2)/2), 8<<20),
		AwaitedLog:    max(memory/8, 16<<20), // Not capped: the snapshot of a large store takes many minutes.
		Clients:       clients / 7 * 5,       // The heap grows by 40 % before the garbage collector runs.
		PendingWrites: clamp(memory/16, 8<<20, 256<<20),
		OneRequest:    max(hardMemory-hardMemory/4-programBytes, hardMemory/2),
		Memtable:      clamp(memory/64, 2<<20, 16<<20),
	}
	// This share takes the remainder, because exceeding it only delays requests.
	remainder := HeapLimit(memory) - memory/indexPart - m.ValueCache - m.AwaitedLog - clients - m.PendingWrites
	m.LargeRequests = clamp(remainder, memory/8, memory/3)
	return m
}

func proxyLimitsFor(memory, hardMemory int64) ProxyLimits {
	return ProxyLimits{
		Clients:     min(memory/4, 1<<30),
		LargeRange:  min(memory/64, 16<<20),
		LargeRanges: min(memory/16, 128<<20),
		OneResponse: hardMemory / 100 * 60,
	}
}

func clamp(n, least, most int64) int64 { return min(max(n, least), most) }
