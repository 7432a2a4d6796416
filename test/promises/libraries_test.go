//go:build process

package promises

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func outputLines(t *testing.T, cmd *exec.Cmd) []string {
	t.Helper()
	var problems strings.Builder
	cmd.Stderr = &problems
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, &problems)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// probePython lists the public names of the library, and their parameters.
func probePython(t *testing.T, s subject) []string {
	need(t, "python3")
	cmd := exec.CommandContext(t.Context(), "python3", "-B", "testdata/libraries/names.py")
	cmd.Env = append(cmd.Environ(), "PYTHONPATH="+filepath.Join(s.source, "clients", "python", "src"))
	return outputLines(t, cmd)
}

// probeNode imports the package by its name, so the names of its files are free.
func probeNode(t *testing.T, s subject) []string {
	need(t, "node")
	project := t.TempDir()
	must(t, os.CopyFS(project, os.DirFS("testdata/libraries")))
	must(t, os.Mkdir(filepath.Join(project, "node_modules"), 0o700))
	must(t, os.Symlink(filepath.Join(s.source, "clients", "node"), filepath.Join(project, "node_modules", "kvorum")))
	return outputLines(t, exec.CommandContext(t.Context(), "node", filepath.Join(project, "names.mjs")))
}

// javaType matches the first line that javap prints for a public type: its kind, its name, and its supertypes.
var javaType = regexp.MustCompile(`^public .*(class|interface) (\S+)(.*) \{$`)

// probeJava lists the signatures of the public types. They include the result and the exceptions, on which compiled programs and
// their sources depend.
func probeJava(t *testing.T, s subject) (lines []string) {
	need(t, "javac", "javap")
	classes := t.TempDir()
	run := func(tool, root, suffix string, args ...string) []string {
		must(t, filepath.WalkDir(root, func(name string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(name, suffix) {
				args = append(args, name)
			}
			return err
		}))
		return outputLines(t, exec.CommandContext(t.Context(), tool, append(args, "-J-XX:TieredStopAtLevel=1")...))
	}
	run("javac", filepath.Join(s.source, "clients", "java", "src", "main"), ".java", "-d", classes)

	owner, abstractMethods := "", 0 // the owner is empty outside a public type
	for _, line := range run("javap", classes, ".class", "-protected") {
		switch m := javaType.FindStringSubmatch(line); {
		case m != nil:
			owner, abstractMethods = m[2], 0
			lines = append(lines, m[1]+" "+owner)
			for supertype := range strings.FieldsSeq(strings.ReplaceAll(m[3], ",", " ")) {
				if strings.Contains(supertype, ".") {
					lines = append(lines, owner+" derives from "+supertype)
				}
			}
		case owner == "":
		case line == "}":
			lines = append(lines, fmt.Sprintf("%s has %d abstract methods", owner, abstractMethods))
			owner = ""
		default:
			abstractMethods += strings.Count(line, " abstract ")
			lines = append(lines, owner+" has "+strings.TrimSpace(strings.Replace(line, " synchronized ", " ", 1)))
		}
	}
	return lines
}
