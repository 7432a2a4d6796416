package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// baselineProduct returns the other version of kvorum that --baseline names: a program, or a commit, which it builds.
func baselineProduct(ctx context.Context, kvorum product, version, root, dir string) (product, error) {
	p := kvorum
	p.name, p.column, p.binary = baselineName, baselineColumn, version
	if _, err := exec.LookPath(version); err == nil {
		return p, nil
	}
	source, archive := filepath.Join(dir, "source"), filepath.Join(dir, "source.tar")
	out, err := exec.CommandContext(ctx, "git", "-C", root, "archive", "--output="+archive, "--end-of-options", version).CombinedOutput()
	if err != nil {
		return p, fmt.Errorf("--baseline %s is neither a program nor a commit: %w: %s", version, err, out)
	}
	if err := os.Mkdir(source, 0o700); err != nil {
		return p, err
	}
	if out, err := exec.CommandContext(ctx, "tar", "-xf", archive, "-C", source).CombinedOutput(); err != nil {
		return p, fmt.Errorf("unpack %s: %w: %s", version, err, out)
	}
	p.binary, p.source = filepath.Join(dir, baselineName), source
	return p, compile(ctx, p.binary, source, "./cmd/kvorum")
}
