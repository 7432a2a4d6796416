package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// baselineProduct returns the other version of kvorum that --baseline names: a program, or a commit or a source directory, which it
// builds in dir. It builds a copy of the source, because buildClients changes it.
func baselineProduct(ctx context.Context, kvorum product, version, root, dir string) (product, error) {
	p := kvorum
	p.name, p.column, p.binary = baselineName, baselineColumn, version
	// A commit takes precedence, because some systems have a program named HEAD.
	isCommit := exec.CommandContext(ctx, "git", "-C", root, "rev-parse", "--verify", "--end-of-options", version+"^{commit}").Run() == nil
	if _, err := exec.LookPath(version); err == nil && !isCommit {
		return p, nil
	}
	source, archive := filepath.Join(dir, "baseline-source"), filepath.Join(dir, "baseline-source.tar")
	defer os.Remove(archive)
	pack := exec.CommandContext(ctx, "git", "-C", root, "archive", "--output="+archive, "--end-of-options", version)
	if _, err := os.Stat(filepath.Join(version, "go.mod")); err == nil {
		pack = exec.CommandContext(ctx, "tar", "-cf", archive, "-C", version, "--exclude=./.git", "--exclude=./bin", ".")
	}
	if out, err := pack.CombinedOutput(); err != nil {
		return p, fmt.Errorf("--baseline %s is not a program, a commit or a source directory: %w: %s", version, err, out)
	}
	if err := errors.Join(os.RemoveAll(source), os.Mkdir(source, 0o700)); err != nil {
		return p, err
	}
	if out, err := exec.CommandContext(ctx, "tar", "-xf", archive, "-C", source).CombinedOutput(); err != nil {
		return p, fmt.Errorf("unpack %s: %w: %s", version, err, out)
	}
	p.binary, p.source = filepath.Join(dir, baselineName), source
	return p, compile(ctx, p.binary, source, "./cmd/kvorum")
}
