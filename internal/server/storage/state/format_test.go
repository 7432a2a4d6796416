package state

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

// A table, a snapshot and an entry have a format that this version does not support.
func TestFormat_RefusesNewer(t *testing.T) {
	newer := identity{Format + 1, 7}
	want := func(err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("format %d, written by a newer version; this one reads up to %d: install the newer version", Format+1, Format)) {
			t.Error(err)
		}
	}
	open := func(memory *Memory) (*Machine, error) { return Open(Options{Memory: memory}) }

	memory := NewMemory()
	b := memory.Batch()
	b.Set(identityKey, append(newer.append(nil), "and what else it may hold"...))
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	_, err := open(memory)
	want(err)

	m, err := open(NewMemory())
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	var snapshot bytes.Buffer
	f := frameWriter{w: &snapshot, payload: newer.append([]byte(snapshotMagic))}
	if err := f.flush(); err != nil {
		t.Fatal(err)
	}
	want(m.Restore(&snapshot))

	if err := m.Bootstrap(Genesis{Cluster: 7, Members: []Member{{ID: 1}}, Index: 1}); err != nil {
		t.Fatal(err)
	}
	for format := uint32(firstFormat + 1); format <= Format+1; format++ {
		command, err := Command{Kind: RaiseFormat, Principal: Cluster, Encoded: FormatRequest{format, []MemberID{1}}.Append(nil)}.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = m.Apply([]Entry{{Index: Index(format), Commands: [][]byte{command}}})
		if format > Format {
			want(err)
		} else if err != nil || m.View().Format != format {
			t.Fatal(m.View().Format, err)
		}
	}
}

// Members of all versions apply an entry with a command of the kind Trace like the same entry
// without it.
func TestTrace_ChangesNothing(t *testing.T) {
	if format := kinds[Trace].format; format != 0 {
		t.Errorf("the kind Trace exists in format %d: members with older versions would differ", format)
	}
	put, err := Command{Kind: Put, Encoded: []byte("\x0a\x03key")}.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	span := []byte("the ids of a trace")
	trace, err := Command{Kind: Trace, Encoded: span}.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, ok := TraceOf(trace); !ok || !bytes.Equal(got, span) {
		t.Errorf("TraceOf: %q, %v", got, ok)
	}
	if _, ok := TraceOf(put); ok {
		t.Error("a put is taken for a trace")
	}
	var checksums [2]uint64
	for i, commands := range [][][]byte{{put, put}, {put, trace, put, trace}} {
		m, err := Open(Options{Memory: NewMemory()})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		if err := m.Bootstrap(Genesis{Cluster: 7, Members: []Member{{ID: 1}}, Index: 1}); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Apply([]Entry{{Index: 2, Commands: commands}}); err != nil {
			t.Fatal(err)
		}
		checksums[i] = m.View().Checksum
		if m.View().Revision != 3 {
			t.Errorf("revision %d, want 3", m.View().Revision)
		}
	}
	if checksums[0] != checksums[1] {
		t.Errorf("the checksums differ: %x", checksums)
	}
}
