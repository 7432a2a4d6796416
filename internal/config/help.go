package config

import (
	"cmp"
	"fmt"
	"io"
	"strings"
)

const helpWidth = 96

// Usage writes the help text. called is the command that starts a server.
func Usage(w io.Writer, called string) error {
	var b strings.Builder
	fmt.Fprintf(&b, `Usage:

  %[1]s [flags]
    Start a server. Without flags it forms a single-member cluster that serves clients on
    localhost:2379.

  %[1]s --version
    Print the version.

  %[1]s --help
    Print this text.

  %[1]s --config-file FILE
    Read settings from a YAML file. Its keys are the names of the flags; etcd's
    configuration files work unchanged.

Every flag can also be set by an environment variable: --data-dir by KVORUM_DATA_DIR or, if
etcd has the same setting, ETCD_DATA_DIR. Flags take precedence over environment variables,
which take precedence over the file.

`, called)
	for _, g := range settings(new(Server)) {
		fmt.Fprintf(&b, "%s:\n", g.title)
		for _, row := range g.settings {
			fmt.Fprintf(&b, "  --%s %s\n", row.name, row.shownDefault())
			wrap(&b, "    ", row.description())
			if row.name == "feature-gates" {
				for _, gate := range sortedKeys(onByDefault) {
					fmt.Fprintf(&b, "      %s (%t)\n", gate, onByDefault[gate])
				}
			}
		}
		b.WriteString("\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// Flag describes a flag of the server.
type Flag struct {
	Name, Default, Help string
	Bool                bool // it needs no value
}

// Flags returns all flags of the server, in the order of the help text.
func Flags() []Flag {
	all := []Flag{{Name: "config-file", Help: "YAML file with settings. Its keys are the names of the flags."}}
	for _, row := range rows(settings(new(Server))) {
		all = append(all, Flag{Name: row.name, Default: cmp.Or(row.shown, row.def), Help: row.description(), Bool: row.value.isBool})
	}
	return all
}

func (row setting) description() string {
	if row.live {
		return row.help + " A reload applies changes."
	}
	return row.help
}

func (row setting) shownDefault() string {
	return "'" + cmp.Or(row.shown, row.def) + "'"
}

// wrap writes words in lines of at most helpWidth bytes.
func wrap(b *strings.Builder, indent, words string) {
	line := indent
	for word := range strings.FieldsSeq(words) {
		if len(line)+len(word) > helpWidth {
			b.WriteString(strings.TrimRight(line, " ") + "\n")
			line = indent
		}
		line += word + " "
	}
	b.WriteString(strings.TrimRight(line, " ") + "\n")
}
