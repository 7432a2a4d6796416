package member

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// callTableCopy is a call to any member, by one whose table is damaged. Request: a number that
// identifies the copy, an offset, and the lowest index that the copy may have, 8 bytes each, big
// endian. Response: the bytes of a snapshot from that offset on, none at its end. The first offset
// is 0. The last request may be repeated.
const callTableCopy = "table-copy"

const (
	copyChunkBytes = 2 << 20
	copyTimeout    = time.Minute // time limit for fetching a chunk, and for the pause between two requests
)

// tableCopies are the snapshots that other members are reading, one for each member.
type tableCopies struct {
	writers sync.WaitGroup

	mu       sync.Mutex
	byMember map[uint64]*tableCopy
}

type tableCopy struct {
	id     uint64
	reader *io.PipeReader
	idle   *time.Timer // closes reader

	mu     sync.Mutex
	offset uint64 // position of chunk in the snapshot
	chunk  []byte
}

func (t *tableCopies) find(member, id uint64) *tableCopy {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.byMember[member]; c != nil && c.id == id {
		return c
	}
	return nil
}

// start replaces the copy that a member is reading. It closes s when the copy ends.
func (t *tableCopies) start(member, id uint64, s *state.Snapshot) *tableCopy {
	reader, writer := io.Pipe()
	t.writers.Go(func() { writer.CloseWithError(errors.Join(s.Write(writer), s.Close())) })
	c := &tableCopy{id: id, reader: reader, idle: time.AfterFunc(copyTimeout, func() { reader.Close() })}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byMember == nil {
		t.byMember = map[uint64]*tableCopy{}
	}
	if old := t.byMember[member]; old != nil {
		old.reader.Close()
	}
	t.byMember[member] = c
	return c
}

// close ends all copies. No handler may be running.
func (t *tableCopies) close() {
	for _, c := range t.byMember {
		c.idle.Stop()
		c.reader.Close()
	}
	t.writers.Wait()
}

func (c *tableCopy) read(offset uint64) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.idle.Reset(copyTimeout)
	switch offset {
	case c.offset + uint64(len(c.chunk)):
		chunk, err := io.ReadAll(io.LimitReader(c.reader, copyChunkBytes))
		if err != nil {
			return nil, err
		}
		c.offset, c.chunk = offset, chunk
	case c.offset: // the response was lost
	default:
		return nil, fmt.Errorf("the copy is at offset %d, not at %d", c.offset, offset)
	}
	return c.chunk, nil
}
