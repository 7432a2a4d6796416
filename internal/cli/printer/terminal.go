package printer

import (
	"io"
	"os"

	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

// Keys, values and names come from other users, and a terminal would execute the control sequences in them. So a Printer escapes
// all that it writes to a terminal, except newlines and tabs. A pipe or file receives the bytes unchanged.

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Guard returns an unbuffered writer that escapes as a Printer does, for output that has none.
func Guard(w io.Writer) io.Writer { return GuardBefore(w, w) }

// GuardBefore is Guard for a writer that passes its text on to a destination.
func GuardBefore(w, destination io.Writer) io.Writer {
	if IsTerminal(destination) {
		return escaping{w}
	}
	return w
}

type escaping struct{ terminal io.Writer }

// Write requires b to consist of whole characters.
func (e escaping) Write(b []byte) (int, error) {
	if _, err := io.WriteString(e.terminal, folder.Printable(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Write implements io.Writer.
func (p *Printer) Write(b []byte) (int, error) {
	if p.isTerminal {
		return escaping{p.Writer}.Write(b)
	}
	return p.Writer.Write(b)
}

// WriteString implements io.StringWriter.
func (p *Printer) WriteString(text string) (int, error) { return p.Write([]byte(text)) }

// Name writes a key or name as a line. On a terminal, it also escapes newlines, so that one name cannot look like two.
func (p *Printer) Name(name string) {
	if p.isTerminal {
		name = Escape(name)
	}
	p.Linef("%s", name)
}

// Paint writes a text with the terminal's attributes of a code, such as "1" for bold.
func (p *Printer) Paint(code, text string) {
	p.Writer.WriteString("\x1b[" + code + "m")
	p.WriteString(text)
	p.Writer.WriteString("\x1b[0m")
}
