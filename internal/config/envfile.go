package config

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/system/textfile"
)

// VariablesFile is a file of environment variables that systemd reads for a server (EnvironmentFile=), such as
// /etc/etcd/etcd.conf. It contains what systemd would pass on.
type VariablesFile struct {
	Env []string // NAME=value

	lines map[string]string // FILE:LINE of a variable
	notes []Note            // warnings about lines that may not do what was intended
}

var variableStart = regexp.MustCompile(`^\s*(export\s+)?(ETCD|KVORUM)[A-Z0-9_-]*\s*[=:]`)

// variableLine returns the first line with a variable for a server, or 0. Settings of a configuration file have
// lower-case names.
func variableLine(text []byte) int {
	text = textfile.Decode(text)
	text = bytes.ReplaceAll(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	for i, line := range bytes.Split(text, []byte("\n")) {
		if variableStart.Match(line) {
			return i + 1
		}
	}
	return 0
}

// ParseVariables reads a file of environment variables exactly as systemd does. It returns false if the text is
// something else, such as a configuration file.
func ParseVariables(path string, text []byte) (*VariablesFile, bool, error) {
	if variableLine(text) == 0 {
		return nil, false, nil
	}
	if !utf8.Valid(text) {
		line := 1 + bytes.Count(text[:len(text)-len(invalidTail(text))], []byte("\n"))
		return nil, true, fmt.Errorf("%s:%d: the text is not valid UTF-8: systemd rejects the file", path, line)
	}
	f := &VariablesFile{lines: make(map[string]string)}
	values := map[string]string{}
	r := variableReader{text: string(text), line: 1}
	for r.next() {
		at := fmt.Sprintf("%s:%d", path, r.began)
		note := func(format string, args ...any) {
			f.notes = append(f.notes, Note{Level: slog.LevelWarn, Text: at + ": " + fmt.Sprintf(format, args...)})
		}
		if strings.HasPrefix(r.name, textfile.ByteOrderMark+"#") {
			continue
		}
		if why := r.ignored(); why != nil {
			note("systemd ignores this line: %v", why)
			continue
		}
		if r.open {
			note("%s: the quotation mark is not closed, so the value continues on the next lines", r.name)
		}
		if r.mixed {
			note("%s: the text after the quotation mark is part of the value, not a comment", r.name)
		}
		if before := f.lines[r.name]; before != "" && values[r.name] != r.value {
			note("%s overrides %s", r.name, before)
		}
		f.lines[r.name], values[r.name] = at, r.value
		f.Env = append(f.Env, r.name+"="+r.value)
	}
	return f, true, nil
}

func invalidTail(text []byte) []byte {
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		if r == utf8.RuneError && size == 1 {
			break
		}
		text = text[size:]
	}
	return text
}

// variableReader reads one assignment after the other.
type variableReader struct {
	text string // unread input
	line int

	began       int // line of the assignment
	name, value string
	assigns     bool // there is a "="
	open        bool // a quoted part is unterminated or spans several lines
	mixed       bool // text follows a quoted part
}

const (
	lineEnds   = "\r\n"
	whitespace = " \t" + lineEnds
)

func (r *variableReader) read() byte {
	c := r.text[0]
	r.text = r.text[1:]
	if c == '\n' {
		r.line++
	}
	return c
}

// readTo returns the text before the first of the given characters, which it leaves.
func (r *variableReader) readTo(ends string) string {
	end := strings.IndexAny(r.text, ends)
	if end < 0 {
		end = len(r.text)
	}
	text := r.text[:end]
	r.text = r.text[end:]
	return text
}

// next reads an assignment, or another line that is not a comment. It returns false at the end.
func (r *variableReader) next() bool {
	for {
		for r.text != "" && strings.IndexByte(whitespace, r.text[0]) >= 0 {
			r.read()
		}
		if r.text == "" {
			return false
		}
		if r.text[0] != '#' && r.text[0] != ';' {
			break
		}
		r.readTo(lineEnds)
	}
	r.began, r.value, r.open, r.mixed = r.line, "", false, false
	r.name = strings.TrimRight(r.readTo("="+lineEnds), whitespace)
	if r.assigns = strings.HasPrefix(r.text, "="); r.assigns {
		r.read()
		r.readValue()
	}
	return true
}

// readValue reads up to the end of the line. Quoted parts come first; then quotation marks are ordinary characters. White
// space is dropped at both ends, unless it is quoted or escaped.
func (r *variableReader) readValue() {
	var value []byte
	keep, bare, quoted := 0, false, false
	for r.text != "" {
		switch c := r.read(); {
		case strings.IndexByte(lineEnds, c) >= 0:
			r.value = string(value[:keep])
			return
		case c == '\\':
			bare = true
			if r.text != "" {
				if escaped := r.read(); strings.IndexByte(lineEnds, escaped) < 0 {
					value = append(value, escaped)
				}
			}
			keep = len(value)
		case !bare && (c == '"' || c == '\''):
			value = r.readQuoted(value, c)
			keep, quoted = len(value), true
		case strings.IndexByte(whitespace, c) >= 0:
			if bare {
				value = append(value, c)
			}
		default:
			value = append(value, c)
			keep, bare, r.mixed = len(value), true, quoted
		}
	}
	r.value = string(value[:keep])
}

func (r *variableReader) readQuoted(value []byte, mark byte) []byte {
	for r.text != "" {
		c := r.read()
		switch {
		case c == mark:
			return value
		case c == '\n':
			r.open = true
		case mark == '"' && c == '\\' && r.text != "":
			escaped := r.read()
			if escaped == '\n' {
				continue
			}
			if strings.IndexByte("\"\\`$", escaped) < 0 {
				value = append(value, c)
			}
			c = escaped
		}
		value = append(value, c)
	}
	r.open = true
	return value
}

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// ignored returns why systemd does not pass the assignment on, or nil.
func (r *variableReader) ignored() error {
	exported, isExport := strings.CutPrefix(r.name, "export ")
	switch {
	case strings.HasPrefix(r.name, textfile.ByteOrderMark):
		return errors.New("the file begins with a byte order mark: save it as UTF-8 without one")
	case !r.assigns:
		return errors.New("expected NAME=value")
	case isExport:
		return fmt.Errorf("delete the word \"export\" before %s", strings.TrimSpace(exported))
	case !variableName.MatchString(r.name):
		return fmt.Errorf("%q is not a valid variable name: use only letters, digits and _", r.name)
	case strings.ContainsFunc(r.value, func(c rune) bool { return (c < ' ' && c != '\t' && c != '\n') || c == 0x7f }):
		return fmt.Errorf("the value of %s contains a control character", r.name)
	}
	return nil
}

var mentionedVariable = regexp.MustCompile(`\b(ETCD|KVORUM)_[A-Z0-9_]+`)

// locate adds where the variables that a text mentions are in the file.
func (f *VariablesFile) locate(text string) string {
	var places []string
	for _, name := range mentionedVariable.FindAllString(text, -1) {
		if at := f.lines[name]; at != "" && !strings.Contains(text, at) && !strings.Contains(strings.Join(places, " "), at) {
			places = append(places, at)
		}
	}
	if len(places) == 0 {
		return text
	}
	return text + " (" + strings.Join(places, ", ") + ")"
}

// InspectVariables is like Inspect for a server that systemd starts with the variables of a file.
func InspectVariables(f *VariablesFile, args, env []string, called string) (Report, error) {
	r, err := Inspect(args, append(env, f.Env...), called)
	for i := range r.Notes {
		r.Notes[i].Text = f.locate(r.Notes[i].Text)
	}
	for i := range r.Errors {
		r.Errors[i] = f.locate(r.Errors[i])
	}
	r.Notes = append(f.notes, r.Notes...)
	locate := r.locate
	r.locate = func(text string) string { return f.locate(locate(text)) }
	return r, err
}
