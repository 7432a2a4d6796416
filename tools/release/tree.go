package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

// links are the other names of the binary.
var links = []string{"etcd", "etcdctl", "etcdutl"}

// A builder makes trees for a prefix such as /usr or /usr/local: the folders bin and share.
type builder struct {
	source string
	share  string // the folder that is the same on all platforms
	etcd   string // the version that "etcd --version" prints; set by writeShare
	revision
}

// compile builds the binary and its links.
func (b *builder) compile(dir, system, arch string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	binary, err := filepath.Abs(filepath.Join(dir, "kvorum"))
	if err != nil {
		return err
	}
	const variables = "github.com/kvorum/kvorum/internal/system/buildinfo"
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-o", binary,
		"-ldflags", fmt.Sprintf("-s -w -X %s.version=%s -X %s.commit=%s", variables, b.version, variables, b.commit),
		"./cmd/kvorum")
	cmd.Dir, cmd.Stderr = b.source, os.Stderr
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system, "GOARCH="+arch, "GOFLAGS=", "GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=")
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("compile for %s/%s: %w", system, arch, err)
	}
	for _, link := range links {
		if err := os.Symlink("kvorum", filepath.Join(dir, link)); err != nil {
			return err
		}
	}
	return nil
}

// writeShare writes man pages, completions, documents and licences. It builds the program for this machine in the
// folder host, and runs it.
func (b *builder) writeShare(host string) error {
	if err := b.compile(host, runtime.GOOS, runtime.GOARCH); err != nil {
		return err
	}
	run := func(program string, args ...string) ([]byte, error) {
		cmd := exec.Command(filepath.Join(host, program), args...)
		cmd.Env = []string{"HOME=" + host}
		cmd.Stderr = os.Stderr
		return cmd.Output()
	}

	versions, err := run("etcd", "--version")
	if err != nil {
		return err
	}
	if _, err := fmt.Sscanf(string(versions), "etcd Version: %s", &b.etcd); err != nil {
		return fmt.Errorf("read the version of etcd in %q: %w", versions, err)
	}

	pages := filepath.Join(host, "man")
	if _, err := run("kvorum", "man", pages); err != nil {
		return err
	}
	files, err := os.ReadDir(pages)
	if err != nil {
		return err
	}
	man := filepath.Join(b.share, "man", "man1")
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(pages, file.Name()))
		if err != nil {
			return err
		}
		if err := writeFile(filepath.Join(man, file.Name()+".gz"), compressed(text)); err != nil {
			return err
		}
	}
	for link, page := range map[string]string{"etcd": "kvorum-server", "etcdctl": "kvorum", "etcdutl": "kvorum"} {
		if err := os.Symlink(page+".1.gz", filepath.Join(man, link+".1.gz")); err != nil {
			return err
		}
	}

	for _, program := range []string{"kvorum", "etcdctl", "etcdutl"} {
		for shell, file := range map[string]string{
			"bash": "bash-completion/completions/" + program,
			"zsh":  "zsh/site-functions/_" + program,
			"fish": "fish/vendor_completions.d/" + program + ".fish",
		} {
			script, err := run(program, "completion", shell)
			if err != nil {
				return err
			}
			if err := writeFile(filepath.Join(b.share, file), script); err != nil {
				return err
			}
		}
	}

	doc := filepath.Join(b.share, "doc", "kvorum")
	if err := writeDocuments(b.source, doc); err != nil {
		return err
	}
	licences, err := licencesOf(b.source, filepath.Join(host, "kvorum"))
	if err != nil {
		return err
	}
	return writeFile(filepath.Join(doc, "copyright"), licences)
}

// writeTree makes the tree for a platform. All files have the time of the commit.
func (b *builder) writeTree(dir, system, arch string) error {
	if err := b.compile(filepath.Join(dir, "bin"), system, arch); err != nil {
		return err
	}
	if err := os.CopyFS(filepath.Join(dir, "share"), os.DirFS(b.share)); err != nil {
		return err
	}
	return filepath.WalkDir(dir, func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chtimes(name, b.time, b.time)
	})
}

func writeFile(name string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return os.WriteFile(name, content, 0o644)
}

func compressed(text []byte) []byte {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestCompression)
	_, _ = z.Write(text)
	_ = z.Close()
	return b.Bytes()
}
