package folder

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"
	"sort"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// A List holds the keys of a folder in the order of their names. It needs less than half the memory of a Folder, and
// writes documents without holding them in memory.
type List struct {
	Revision int64
	History  string

	keys   []listed
	leases map[int]Entry // lease and TTL, by index in keys
}

// listed is a name followed by its value, in one allocation.
type listed struct {
	text      string
	nameBytes int
}

func listOf(f Folder) *List {
	l := &List{Revision: f.Revision, History: f.History}
	for _, name := range f.Names() {
		l.Add(name, f.Keys[name])
	}
	return l
}

// Grow reserves room for n keys.
func (l *List) Grow(n int) { l.keys = slices.Grow(l.keys, n) }

// Add adds a key whose name is greater than all earlier ones.
func (l *List) Add(name string, e Entry) {
	if e.Lease != 0 {
		if l.leases == nil {
			l.leases = map[int]Entry{}
		}
		l.leases[len(l.keys)] = Entry{Lease: e.Lease, TTL: e.TTL}
	}
	l.keys = append(l.keys, listed{name + string(e.Value), len(name)})
}

func (l *List) name(i int) string  { return l.keys[i].text[:l.keys[i].nameBytes] }
func (l *List) value(i int) string { return l.keys[i].text[l.keys[i].nameBytes:] }

// search returns the first index in [from, to) whose name, without its first skip bytes, is at least name.
func (l *List) search(from, to, skip int, name string) int {
	return from + sort.Search(to-from, func(i int) bool { return l.name(from + i)[skip:] >= name })
}

// Form is the shape of a document.
type Form struct {
	Format    fileformat.Format
	Title     string // a comment for the first line
	Nested    bool   // YAML or JSON: folders are mappings or lists, and there is no revision
	EnvPrefix string // begins the name of every variable
}

// Document returns a function that writes the keys as a document, or an error if the form cannot express them.
func (l *List) Document(form Form) (write func(io.Writer) error, err error) {
	var encode func(*bufio.Writer, Form) error
	switch nestable := Nestable.Has(form.Format); {
	case form.Nested && nestable:
		encode, err = l.writeNested, l.checkNested()
	case form.Nested:
		err = fmt.Errorf("a nested document is %s, not %s", Nestable.Titles("or"), form.Format)
	case nestable:
		encode = l.writeFlat
	case form.Format == fileformat.Env:
		encode, err = l.writeVariables, l.checkVariables(form.EnvPrefix)
	default:
		err = fmt.Errorf("unknown format %q: must be %s", form.Format, Writable.WithDirectory())
	}
	if err != nil {
		return nil, err
	}
	return func(w io.Writer) error {
		out := bufio.NewWriterSize(w, 64<<10) // it keeps the first error
		return cmp.Or(encode(out, form), out.Flush())
	}, nil
}

// Warnings returns the places where other programs may misread a document that Document has accepted.
func (l *List) Warnings(form Form) (w Warnings) {
	switch {
	case form.Nested:
		return l.nestedWarnings()
	case form.Format == fileformat.Env:
		l.warnOfVariables(form.EnvPrefix, &w)
	}
	return w
}

// Encode returns a folder as a document.
func (form Form) Encode(f Folder) ([]byte, error) {
	write, err := listOf(f).Document(form)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = write(&out)
	return out.Bytes(), err
}

func (l *List) writeFlat(out *bufio.Writer, form Form) error {
	e := Encoder{Format: form.Format, Title: form.Title}
	page := Folder{Revision: l.Revision, History: l.History, Keys: map[string]Entry{}}
	for i := range l.keys {
		entry := l.leases[i]
		entry.Value = []byte(l.value(i))
		if page.Keys[l.name(i)] = entry; len(page.Keys) < yamlBatchKeys && i < len(l.keys)-1 {
			continue
		}
		text, err := e.Page(page)
		if err != nil {
			return err
		}
		out.Write(text)
		clear(page.Keys)
	}
	out.Write(e.End(page))
	return nil
}
