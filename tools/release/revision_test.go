package main

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

func TestRevision_VersionInTheSource(t *testing.T) {
	dir := t.TempDir()
	git := func(args ...string) {
		t.Helper()
		cmd := exec.Command("git", append([]string{"-C", dir, "-c", "user.name=a", "-c", "user.email=a@localhost"}, args...)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("git %v: %v\n%s", args, err, out)
		}
	}
	want := func(given, pattern string) {
		t.Helper()
		r, err := readRevision(dir, given)
		if err != nil || !regexp.MustCompile("^"+pattern+"$").MatchString(r.version) || len(r.commit) != 40 || r.time.IsZero() {
			t.Errorf("got %+v, %v, want version %s", r, err, pattern)
		}
	}
	git("init", "--quiet")
	git("commit", "--quiet", "--allow-empty", "-m", "first")
	if r, err := readRevision(dir, ""); err == nil {
		t.Errorf("a source without a version has %q", r.version)
	}
	text := "package buildinfo\n\nconst Release = \"v1.2.3\"\n"
	if err := writeFile(filepath.Join(dir, "internal", "system", "buildinfo", "buildinfo.go"), []byte(text)); err != nil {
		t.Fatal(err)
	}
	git("tag", "v9.9.9")
	want("", `v1\.2\.3`)
	want("v2.0.0-rc.1", `v2\.0\.0-rc\.1`)
	if _, err := readRevision("../..", ""); err != nil {
		t.Errorf("this source: %v", err)
	}
	if r, err := readRevision(dir, "latest"); err == nil {
		t.Errorf("the version %q is accepted", r.version)
	}
}
