package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// checkPublishable returns all reasons why a source must not be published as a tag. Whoever checks out the tag must be able to
// build the same files, and the program, the changelog and the tag must agree on the version.
func checkPublishable(source, tag, image string) error {
	if tag == "" || image == "" {
		return errors.New("a release needs a tag and the repository of its image: make release TAG=v1.2.3 IMAGE=registry.example.com/kvorum")
	}
	r, err := readRevision(source, "")
	if err != nil {
		return err
	}
	changelog, err := os.ReadFile(filepath.Join(source, "CHANGELOG.md"))
	if err != nil {
		return err
	}
	changes, err := git(source, "status", "--porcelain")
	if err != nil {
		return fmt.Errorf("git status: %w", err)
	}

	var problems []error
	if changes != "" {
		problems = append(problems, errors.New("the checkout has changes that are not committed"))
	}
	if tagged, err := git(source, "rev-parse", "--verify", "refs/tags/"+tag+"^{commit}"); err != nil || tagged != r.commit {
		problems = append(problems, fmt.Errorf("the current commit does not have the tag %s", tag))
	}
	if tag != r.version {
		problems = append(problems, fmt.Errorf("the tag is %s, but the version in internal/system/buildinfo is %s", tag, r.version))
	}
	if heading := "## " + strings.TrimPrefix(tag, "v"); !slices.Contains(strings.Split(string(changelog), "\n"), heading) {
		problems = append(problems, fmt.Errorf("CHANGELOG.md needs the heading %q, without a remark", heading))
	}
	return errors.Join(problems...)
}
