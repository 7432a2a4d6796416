package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The expected values are those that systemd 252 passes to a service.
func TestParseVariables_ReadsAsSystemdDoes(t *testing.T) {
	for _, tt := range []struct {
		name, text string
		env, notes string // separated by |
	}{
		{"plain", "# [Member]\nETCD_NAME=m1\n\n;ETCD_NAME=m2\nGOGC=100\n", "ETCD_NAME=m1|GOGC=100", ""},
		{"spaces around", "  ETCD_NAME = m1  \r\nETCD_WAL_DIR=/a b \r\n", "ETCD_NAME=m1|ETCD_WAL_DIR=/a b", ""},
		{"quoted", "ETCD_NAME=\"m1 \"\nETCD_WAL_DIR='/a' b\nETCD_DATA_DIR=/c\"d\"\n", "ETCD_NAME=m1 |ETCD_WAL_DIR=/ab|ETCD_DATA_DIR=/c\"d\"",
			"F:2: ETCD_WAL_DIR: the text after the quotation mark is part of the value, not a comment"},
		{"escaped", "ETCD_NAME=\"a\\\"b\\c\\$\"\nETCD_WAL_DIR=/a\\ b\\\nc\n", "ETCD_NAME=a\"b\\c$|ETCD_WAL_DIR=/a bc", ""},
		{"line ends of old Macs", "# a\rETCD_NAME=m1\rETCD_WAL_DIR=/x\r", "ETCD_NAME=m1|ETCD_WAL_DIR=/x", ""},
		{"no end of the last line", "ETCD_NAME=m1", "ETCD_NAME=m1", ""},
		{"shell", "export ETCD_NAME=m1\nETCD_WAL_DIR=/x\n", "ETCD_WAL_DIR=/x",
			`F:1: systemd ignores this line: delete the word "export" before ETCD_NAME`},
		{"YAML", "ETCD_NAME: m1\nETCD_WAL_DIR=/x\n", "ETCD_WAL_DIR=/x", "F:1: systemd ignores this line: expected NAME=value"},
		{"hyphen", "ETCD-NAME=m1", "", `F:1: systemd ignores this line: "ETCD-NAME" is not a valid variable name: use only letters, digits and _`},
		{"byte order mark", "\ufeffETCD_NAME=m1\nETCD_WAL_DIR=/x\n", "ETCD_WAL_DIR=/x",
			"F:1: systemd ignores this line: the file begins with a byte order mark: save it as UTF-8 without one"},
		{"byte order mark before a comment", "\ufeff# ETCD=\nETCD_WAL_DIR=/x\n", "ETCD_WAL_DIR=/x", ""},
		{"open quotation mark", "ETCD_NAME=\"m1\nETCD_WAL_DIR=/x\n", "ETCD_NAME=m1\nETCD_WAL_DIR=/x\n",
			"F:1: ETCD_NAME: the quotation mark is not closed, so the value continues on the next lines"},
		{"twice with one value", "ETCD_NAME=m1\nETCD_NAME=\"m1\"\n", "ETCD_NAME=m1|ETCD_NAME=m1", ""},
		{"twice", "ETCD_NAME=m1\nETCD_NAME=m2\n", "ETCD_NAME=m1|ETCD_NAME=m2", "F:2: ETCD_NAME overrides F:1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f, ok, err := ParseVariables("F", []byte(tt.text))
			if !ok || err != nil {
				t.Fatal(ok, err)
			}
			var notes []string
			for _, n := range f.notes {
				notes = append(notes, n.Text)
			}
			if diff := cmp.Diff([]string{tt.env, tt.notes}, []string{strings.Join(f.Env, "|"), strings.Join(notes, "|")}); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestParseVariables_RefusesOtherFiles(t *testing.T) {
	if _, ok, err := ParseVariables("F", []byte("name: m1\n")); ok || err != nil {
		t.Error(ok, err)
	}
	if _, _, err := ParseVariables("F", []byte("\xff\xfeE\x00T\x00C\x00D\x00=\x00")); err == nil || !strings.Contains(err.Error(), "not valid UTF-8") {
		t.Errorf("a file in UTF-16: %v", err)
	}
	if _, _, err := ParseVariables("F", []byte("GOGC=1\nETCD_NAME=m\xfc1\n")); err == nil || !strings.HasPrefix(err.Error(), "F:2: ") {
		t.Error(err)
	}
}

func TestInspectVariables_NamesTheLine(t *testing.T) {
	f, _, err := ParseVariables("F", []byte("ETCD_NAME=m1 # first\nETCD_LOG_LEVEL=loud\n"))
	if err != nil {
		t.Fatal(err)
	}
	r, err := InspectVariables(f, nil, []string{"HOME=/h"}, "kvorum")
	if err != nil || len(r.Errors) != 1 || len(r.Notes) != 1 {
		t.Fatal(r, err)
	}
	for _, text := range []string{r.Errors[0], r.Notes[0].Text} {
		if !strings.Contains(text, "(F:") {
			t.Errorf("no line in %q", text)
		}
	}
}
