package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/semver"
)

// revision is what is built.
type revision struct {
	version string // with a leading v
	commit  string
	time    time.Time // of the commit; all files have it
}

// imageTag returns the version as the tag of an image, which cannot contain a plus sign.
func (r revision) imageTag() string { return strings.ReplaceAll(r.version, "+", "-") }

var releaseConstant = regexp.MustCompile(`(?m)^const Release = "(.*)"$`)

// readRevision reads the last commit. The default version is the one in the source.
func readRevision(source, version string) (revision, error) {
	if version == "" {
		name := filepath.Join(source, "internal", "system", "buildinfo", "buildinfo.go")
		text, err := os.ReadFile(name)
		if err != nil {
			return revision{}, err
		}
		match := releaseConstant.FindSubmatch(text)
		if match == nil {
			return revision{}, fmt.Errorf("%s does not define the constant Release", name)
		}
		version = string(match[1])
	}
	r := revision{version: version}
	log, err := git(source, "log", "-1", "--format=%H %ct")
	commit, date, _ := strings.Cut(log, " ")
	if err != nil {
		// The source comes from an archive.
		date = os.Getenv("SOURCE_DATE_EPOCH")
		if date == "" {
			return r, errors.New("there is no git repository: set SOURCE_DATE_EPOCH=SECONDS")
		}
	}
	seconds, err := strconv.ParseInt(date, 10, 64)
	if err != nil {
		return r, fmt.Errorf("time of the commit: %w", err)
	}
	r.commit, r.time = commit, time.Unix(seconds, 0).UTC()
	if semver.Canonical(r.version) != strings.TrimSuffix(r.version, semver.Build(r.version)) {
		return r, fmt.Errorf("invalid version %q: must be like v1.2.3 or v1.2.3-rc.1", r.version)
	}
	return r, nil
}

// git runs a command in a checkout, and returns its output.
func git(source string, args ...string) (string, error) {
	out, err := exec.Command("git", append([]string{"-C", source}, args...)...).Output()
	return strings.TrimSpace(string(out)), err
}
