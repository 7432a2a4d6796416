package logging

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"

	"github.com/kvorum/kvorum/internal/system/ring"
)

// recentBytes is the size of the lines that a Recent keeps.
const recentBytes = 256 << 10

// Recent is a handler that passes records on and keeps the last ones, as lines of JSON whatever the
// format of the log.
type Recent struct {
	slog.Handler              // receives all records
	format       slog.Handler // writes to lines
	lines        *lines
}

// NewRecent returns a handler in front of next.
func NewRecent(next slog.Handler) *Recent {
	kept := new(lines)
	return &Recent{next, New(kept, slog.LevelDebug).Handler(), kept}
}

// Handle implements slog.Handler.
func (h *Recent) Handle(ctx context.Context, r slog.Record) error {
	if err := h.format.Handle(ctx, r); err != nil {
		return err
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h *Recent) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &Recent{h.Handler.WithAttrs(attrs), h.format.WithAttrs(attrs), h.lines}
}

// WithGroup implements slog.Handler.
func (h *Recent) WithGroup(name string) slog.Handler {
	return &Recent{h.Handler.WithGroup(name), h.format.WithGroup(name), h.lines}
}

// Lines returns the last lines, oldest first.
func (h *Recent) Lines() []json.RawMessage {
	h.lines.Lock()
	defer h.lines.Unlock()
	return h.lines.all.AppendTo(nil)
}

type lines struct {
	sync.Mutex
	all  ring.Queue[json.RawMessage]
	size int
}

// Write adds a line and removes the oldest ones if there are too many.
func (l *lines) Write(line []byte) (int, error) {
	l.Lock()
	defer l.Unlock()
	l.all.Push(slices.Clone(line))
	l.size += len(line)
	for l.size > recentBytes {
		l.size -= len(l.all.Pop())
	}
	return len(line), nil
}
