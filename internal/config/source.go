package config

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/resolve"
)

// given is the value of a setting as a flag, a variable or the file gives it.
type given struct {
	name   string // name of the setting, as written
	text   string
	items  []string // elements of a YAML list; if nil, text is used
	number string   // an integer in a file, as a decimal; otherwise ""
	from   string   // the source, for notes and errors
	rank   int
}

const (
	rankFile = iota
	rankEtcdVariable
	rankVariable
	rankFlag
)

func (g given) setOn(v value) error {
	number, _ := strconv.ParseInt(g.number, 10, 64) // 0 if there is none
	switch {
	case g.items != nil && v.setList != nil:
		return v.setList(g.items)
	case g.items != nil:
		return v.set(strings.Join(g.items, ","))
	case g.number != "" && v.nanos, v.largeNanos && number >= int64(time.Millisecond):
		return v.set(g.number + "ns")
	case g.number != "" && v.types != nil:
		return v.set(g.number)
	}
	return v.set(g.text)
}

// ambiguity returns why a valid value may not be what was meant, or "".
func (g given) ambiguity(v value) string {
	number := cmp.Or(g.number, g.text)
	n, err := strconv.ParseInt(number, 10, 64)
	switch {
	case err != nil || n == 0 || v.types == nil:
	case v.nanos && n > -int64(time.Millisecond) && n < int64(time.Millisecond):
		return fmt.Sprintf("a number without a unit means nanoseconds, as in etcd: write %ss if it is in seconds", number)
	case v.bytes && n > 0 && n < 1024:
		return fmt.Sprintf("a number without a unit means bytes: write %sMiB or %[1]sGiB if that is intended", number)
	case g.number != "" && g.text != number && g.text[0] == '0' && strings.Trim(g.text, "01234567") == "":
		return fmt.Sprintf("YAML reads %s as %s, because of the leading 0: remove it", g.text, number)
	}
	return ""
}

// refuse returns err in the words of Go's flag package, which scripts look for.
func (g given) refuse(err error) error {
	text, why := hidePasswords(g.text), hidePasswords(err.Error())
	switch g.rank {
	case rankFlag:
		return usage("invalid value %q for flag -%s: %s", text, g.name, why)
	case rankFile:
		return fmt.Errorf("%s: invalid value %q: %s", g.from, hidePasswords(strings.Join(append(g.items, g.text), ",")), why)
	}
	return usage("invalid value %q for variable %s: %s", text, g.from, why)
}

// reject returns the error for an invalid value. If the setting has no effect, it notes a warning instead, and the
// default remains.
func (p *parser) reject(s *Server, row setting, g given, err error) error {
	unused := row.name == "log-rotation-config-json" && !s.Log.Rotate // enable-log-rotation precedes it in the table
	if !unused && !strings.HasPrefix(row.help, inert) {
		return g.refuse(err)
	}
	p.note(slog.LevelWarn, "%v; it is ignored, because the setting has no effect", g.refuse(err))
	return nil
}

// unexpanded matches a home directory or a variable that no shell has expanded. Files, systemd and container runtimes pass them on
// literally, and so does a shell in --data-dir=~/data.
var unexpanded = regexp.MustCompile(`^~/|\$[A-Z{(]`)

var userInfo = regexp.MustCompile(`(?i)//[^,\s"]*(@|%40)`)

// hidePasswords replaces the user names and passwords in URLs, also in those that are parameters of
// others.
func hidePasswords(text string) string { return userInfo.ReplaceAllString(text, "//xxxxx@") }

// readFlags splits the arguments into settings without parsing their values. Like
// etcd it uses package flag, which accepts one dash or two.
func (p *parser) readFlags(args []string) ([]given, error) {
	var all []given
	var version bool
	fs := flag.NewFlagSet("", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	fs.Usage = func() {}
	fs.BoolVar(&version, "version", false, "")
	add := func(name string, isBool bool) {
		record := func(text string) error {
			all = append(all, given{name: name, text: text, from: "--" + name, rank: rankFlag})
			return nil
		}
		if isBool {
			fs.BoolFunc(name, "", record)
		} else {
			fs.Func(name, "", record)
		}
	}
	add("config-file", false)
	for _, row := range p.rows() {
		add(row.name, row.value.isBool)
	}
	for name, l := range legacies {
		add(name, l.isBool)
	}

	if err := fs.Parse(args); err != nil {
		if err == flag.ErrHelp {
			return nil, ErrHelp
		}
		if unknown, ok := strings.CutPrefix(err.Error(), "flag provided but not defined: -"); ok {
			return nil, usage("flag provided but not defined: -%s%s", unknown, suggest(unknown, p.names()))
		}
		return nil, usage("%v", err)
	}
	if version {
		return nil, ErrVersion
	}
	if fs.NArg() > 0 {
		return nil, usage("unexpected argument %q: flags start with --", fs.Arg(0))
	}
	return all, nil
}

// names returns the names of all flags, legacy ones included.
func (p *parser) names() []string {
	all := []string{"config-file"}
	for _, row := range p.rows() {
		all = append(all, row.name)
	}
	return slices.AppendSeq(all, maps.Keys(legacies))
}

func fileNamed(flags, variables []given) string {
	file := ""
	for _, g := range slices.Concat(variables, flags) {
		if g.name == "config-file" {
			file = g.text
		}
	}
	return file
}

// DefaultDataDir returns where "kvorum server" keeps the data of a member, unless its
// settings say otherwise.
func DefaultDataDir(env []string, name string) (string, error) { return homeOf(env, "kvorum")(name) }

// homeOf returns a function from a member's name to its default data directory:
// in the working directory for a program called etcd, otherwise where the
// system keeps state.
func homeOf(env []string, called string) func(name string) (string, error) {
	variable := func(key string) string {
		for _, pair := range env {
			if text, ok := strings.CutPrefix(pair, key+"="); ok {
				return text
			}
		}
		return ""
	}
	return func(name string) (string, error) {
		if filepath.Base(called) == "etcd" {
			return name + ".etcd", nil
		}
		if state := variable("XDG_STATE_HOME"); filepath.IsAbs(state) {
			return filepath.Join(state, "kvorum", name), nil
		}
		if os.Geteuid() == 0 {
			return filepath.Join("/var/lib/kvorum", name), nil
		}
		if home := variable("HOME"); filepath.IsAbs(home) {
			return filepath.Join(home, ".local/state/kvorum", name), nil
		}
		return "", fmt.Errorf("config: there is no home directory for the data: set --data-dir")
	}
}

// suggest returns ": did you mean X?" if a known name is similar to written,
// otherwise "".
func suggest[S ~string](written string, known []S) string {
	best, least := "", 1+min(len(written)/3, 4)
	for _, name := range known {
		if d := distance(written, string(name), least); d < least {
			best, least = string(name), d
		}
	}
	if best == "" {
		return ""
	}
	return ": did you mean " + best + "?"
}

// distance returns the number of characters that have to be inserted, deleted, replaced or swapped with
// their neighbour to make b of a, or most if it is not less.
func distance(a, b string, most int) int {
	if len(a)-len(b) >= most || len(b)-len(a) >= most {
		return most
	}
	rows := make([][]int, len(a)+1)
	for i := range rows {
		rows[i] = make([]int, len(b)+1)
		rows[i][0] = i
	}
	for j := range rows[0] {
		rows[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			change := rows[i-1][j-1]
			if a[i-1] != b[j-1] {
				change++
			}
			least := min(change, rows[i-1][j]+1, rows[i][j-1]+1)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				least = min(least, rows[i-2][j-2]+1)
			}
			rows[i][j] = least
		}
	}
	return min(rows[len(a)][len(b)], most)
}

// lookupTimeout bounds DNS lookups.
const lookupTimeout = resolve.Timeout
