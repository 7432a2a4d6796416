package folder

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/testenv"
)

func TestEnvExport_WarnsOfReadersThatExpandValues(t *testing.T) {
	for value, warns := range map[string]bool{"pa$5word": true, "$2b$12$abc": true, "${HOME}": true, "5 $": false, "plain": false} {
		got := strings.Join(listOf(folderOf(values{"db/password": value})).Warnings(Form{Format: fileformat.Env}), "\n")
		if strings.Contains(got, `"db/password" has a $, which Next.js, Vite`) != warns {
			t.Errorf("%q causes the warnings %q", value, got)
		}
	}
}

func TestEnvExport_IsReadAlikeOrWarns(t *testing.T) {
	testenv.Full(t)
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import dotenv").Run() != nil {
		testenv.Missing(t, "python-dotenv is missing; on Debian, install python3-dotenv")
	}
	form, all, portable := Form{Format: fileformat.Env}, map[string][]byte{}, map[string][]byte{}
	add := func(value string) (warns bool) {
		name := fmt.Sprint("V", len(all))
		all[name] = []byte(value)
		warnings := listOf(Of(map[string][]byte{name: all[name]})).Warnings(form)
		if warns = slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, "Node or Python") }); !warns {
			portable[name] = all[name]
		}
		return warns
	}
	for _, value := range []string{"pa$5word", `{"a": "b\n"}`, `C:\new`, "it's", "two\nlines"} {
		if add(value) {
			t.Errorf("%q causes a warning", value)
		}
	}
	parts := []string{"", "n", " ", "\n", "#", "=", `"`, "'", "`", `\`, "$", "{V0}", "é"}
	for _, a := range parts {
		for _, b := range parts {
			for _, c := range parts {
				add(a + b + c)
			}
		}
	}
	check := func(reader string, want map[string][]byte, read peer) {
		text, err := form.Encode(Of(want))
		if err != nil {
			t.Fatal(err)
		}
		got := read(t, writeFiles(t, []string{string(text)}))[0]
		own, err := Decode(text, fileformat.Env)
		for name, value := range want {
			if got[name] != string(value) || string(own.Keys[name].Value) != string(value) {
				t.Fatalf("%s reads %q as %q, and kvorum as %q (%v)", reader, value, got[name], own.Keys[name].Value, err)
			}
		}
	}
	check("dash", all, shell("dash"))
	check("bash", all, shell("bash"))
	check("Node", portable, func(t *testing.T, files []string) []values {
		return readLines(t, files, need(t, "node", "nodejs"), "-p", "JSON.stringify(process.env)", "--env-file")
	})
	check("Python", portable, func(t *testing.T, files []string) []values {
		return readLines(t, files, python, "-c", "import dotenv, json, sys; print(json.dumps(dotenv.dotenv_values(sys.argv[1])))")
	})
}
