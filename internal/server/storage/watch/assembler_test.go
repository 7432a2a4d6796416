package watch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// TestAssembler runs the scripts in testdata/assembler:
//
//	cursors [bytes=N]      one a line: ID key [from=N] [noput] [nodelete] [previous] [unsynced];
//	                       messages end after about N bytes
//	events                 one a line: revision put|delete key; they are sent to the synced cursors
//	catchup id=N upto=N    the same for one cursor, which is then at the revision upto
//
// The response is the messages in order.
func TestAssembler(t *testing.T) {
	var a *assembler
	var cursors []*cursor
	datadriven.RunTest(t, "testdata/assembler", func(t *testing.T, d *datadriven.TestData) string {
		lines := strings.Split(strings.TrimSpace(d.Input), "\n")
		if d.Cmd == "cursors" {
			a = &assembler{messageBytes: 1 << 20, shared: shared{at: none}}
			a.previous = func(e *state.Event) ([]byte, error) { return []byte("before"), nil }
			d.MaybeScanArgs(t, "bytes", &a.messageBytes)
			cursors = parseCursors(t, lines)
			return "ok\n"
		}
		for _, line := range lines {
			var e state.Event
			var kind, key string
			if _, err := fmt.Sscan(line, &e.Revision, &kind, &key); err != nil {
				t.Fatal(line, err)
			}
			e.Key, e.Deleted, e.Pair = []byte(key), kind == "delete", []byte(key)
			for _, sub := range subscriptions(cursors) {
				if (state.Span{Key: []byte(sub.key), End: []byte(sub.end)}).Contains(e.Key) {
					a.add(sub, &e)
				}
			}
		}
		if d.Cmd == "events" {
			a.flush()
		} else {
			var id, upto int64
			d.ScanArgs(t, "id", &id)
			d.ScanArgs(t, "upto", &upto)
			for _, c := range cursors {
				if c.id == id {
					a.addPart(c, state.Revision(upto))
				}
			}
			a.unlink()
		}
		var out strings.Builder
		for {
			m, ok, err := a.next()
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				return out.String()
			}
			fmt.Fprintf(&out, "%d at %d:", m.ID, m.Revision)
			for _, e := range m.Events {
				kind := "put"
				if e.Deleted {
					kind = "delete"
				}
				fmt.Fprintf(&out, " %d %s %s", e.Revision, kind, e.Key)
				if e.Previous != nil {
					fmt.Fprintf(&out, " (%s)", e.Previous)
				}
			}
			if m.Same {
				out.WriteString(" [same]")
			}
			out.WriteByte('\n')
		}
	})
}

func parseCursors(t *testing.T, lines []string) (cursors []*cursor) {
	subs := map[string]*subscription{}
	for _, line := range lines {
		c := new(cursor)
		var key string
		if _, err := fmt.Sscan(line, &c.id, &key); err != nil {
			t.Fatal(line, err)
		}
		for _, option := range strings.Fields(line)[2:] {
			switch option {
			case "noput":
				c.noPut = true
			case "nodelete":
				c.noDelete = true
			case "previous":
				c.previous = true
			case "unsynced":
				c.unsynced = true
			default:
				if _, err := fmt.Sscanf(option, "from=%d", &c.from); err != nil {
					t.Fatal(line, err)
				}
			}
		}
		if subs[key] == nil {
			subs[key] = &subscription{key: key, first: none}
		}
		c.sub = subs[key]
		c.next, c.sub.cursors = c.sub.cursors, c
		cursors = append(cursors, c)
	}
	return cursors
}

// subscriptions returns those of the cursors, in their order.
func subscriptions(cursors []*cursor) (subs []*subscription) {
	seen := map[*subscription]bool{}
	for _, c := range cursors {
		if !seen[c.sub] {
			seen[c.sub] = true
			subs = append(subs, c.sub)
		}
	}
	return subs
}
