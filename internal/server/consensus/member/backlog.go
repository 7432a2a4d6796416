package member

import (
	"slices"
	"sync"
)

// backlog tracks the size of the entries that a follower has received but not applied.
type backlog struct {
	mu       sync.Mutex
	messages []backlogMessage // ordered by index
}

type backlogMessage struct {
	last  uint64 // The index of its last entry.
	bytes int64
}

// add records the entries first to last. They replace entries with the same or higher indexes. Entries that follow
// a gap are ignored, because Raft rejects them. logEnd returns the last index of the log.
func (b *backlog) add(first, last uint64, bytes int64, logEnd func() uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := len(b.messages)
	continuesBacklog := n > 0 && first <= b.messages[n-1].last+1
	if !continuesBacklog && first > logEnd()+1 {
		return
	}
	for n > 0 && b.messages[n-1].last >= first {
		n--
	}
	b.messages = append(b.messages[:n], backlogMessage{last, bytes})
}

// after forgets the entries up to an index, and returns the size of the rest.
func (b *backlog) after(applied uint64) (bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.messages = slices.DeleteFunc(b.messages, func(m backlogMessage) bool { return m.last <= applied })
	for _, m := range b.messages {
		bytes += m.bytes
	}
	return bytes
}
